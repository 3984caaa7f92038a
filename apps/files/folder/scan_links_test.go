package folder

import (
	"maps"
	"path/filepath"
	"slices"
	"testing"
)

func TestScanLinks(t *testing.T) {
	dir := build(t, "blob", "x", "state/sub/key", "x", "top/.env", "x",
		"lib/f", "x", "lib/near", "->f", "lib/far", "->../blob", "lib/back", "->../top",
		"top/a/in", "->../file", "top/dot", "->.", "top/env", "->../top/.env", "top/file", "->../blob",
		"top/key", "->../state/sub/key", "top/lib", "->../lib", "top/none", "->../none",
		"top/root", "->/", "top/state", "->../state", "top/trick", "->dot/../blob")
	s := Scanner{Exclude: []string{".env"}, SkipDir: func(p string) string {
		return map[string]string{"state": "private"}[filepath.Base(p)]
	}}
	l, err := s.Scan(t.Context(), filepath.Join(dir, "top"))
	if want := []string{"env", "file", "key", "lib", "none", "root", "state", "trick"}; err != nil || !slices.Equal(l.OutsideLinks, want) {
		t.Errorf("outside: %q, %v", l.OutsideLinks, err)
	}
	s.FollowLinks = true
	l, err = s.Scan(t.Context(), filepath.Join(dir, "top"))
	must(t, err)
	got := map[string][]string{}
	for _, e := range l.Entries {
		kind := map[Kind]string{File: "file", Link: "link"}[e.Kind]
		got[kind] = append(got[kind], e.Path)
	}
	for kind, list := range map[string][]Skipped{"skipped": l.Skipped, "unreadable": l.Unreadable} {
		for _, e := range list {
			got[kind] = append(got[kind], e.Path)
		}
	}
	want := map[string][]string{
		"file": {"file", "lib/f", "lib/far", "trick"}, "link": {"a/in", "dot", "lib/near"},
		"skipped": {".env", "env", "key", "state"}, "unreadable": {"lib/back", "none", "root"},
	}
	if !maps.EqualFunc(got, want, slices.Equal) {
		t.Errorf("got %v; want %v", got, want)
	}
}
