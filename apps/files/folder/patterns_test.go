package folder

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
)

func TestPatternsMatchPathsOfTheHost(t *testing.T) {
	ostest.SkipOnWindows(t, "symbolic links without a privilege")
	base := build(t, "www/sub/f", "1", "www/current", "->sub", "www/out", "->..", "alias", "->www")
	t.Setenv("HOME", base)
	for _, c := range []struct{ wd, dir, pattern, matches, spares string }{
		{".", "www", "www/uploads", "uploads", "sub/uploads"},
		{".", "www", "www/uploads/", "www/uploads", "www"},
		{".", "www", "sub//f", "sub/f", "f"},
		{".", "www", base + "/www/up*", "uploads", "sub/uploads"},
		{".", "www", "~/www/uploads", "uploads", "sub"},
		{".", "new", "./new/uploads", "uploads", "sub"},
		{".", "alias", "www/uploads", "uploads", "sub"},
		{".", "www", "alias/uploads", "uploads", "sub"},
		{".", "www", "www/current/f", "sub/f", "f"},
		{".", "www", "www/out/f", "out/f", "f"},
		{".", "www", "www/out", "out", "sub"},
		{"www/sub", "..", "./f", "sub/f", "sub/g"},
		{"www/sub", "..", "../uploads", "uploads", "sub/uploads"},
		{".", "www", "www/[id]/key", "[id]/key", "[id]/page"},
		{".", "www", "[!i]*", "uploads", "index"},
		{".", "www", "[^i]*", "uploads", "index"},
		{".", "www", `\[!i]*`, "[!i]x", "[^i]x"},
	} {
		t.Chdir(filepath.Join(base, c.wd))
		texts, err := ResolvePatterns(c.dir, []string{c.pattern})
		must(t, err)
		all, err := ParsePatterns(texts)
		must(t, err)
		if !all.Covers(c.matches) || all.Covers(c.spares) {
			t.Errorf("%+v: resolved to %q", c, texts)
		}
	}
	if _, err := ResolvePatterns(".", []string{"[[:digit:]]*"}); err == nil {
		t.Error("a named class, which would match nothing, is accepted")
	}
}

func TestPatternsMatchPathsBehindLinks(t *testing.T) {
	ostest.SkipOnWindows(t, "symbolic links without a privilege")
	base, err := filepath.EvalSymlinks(build(t, "app/lib", "->../lib", "lib/code", "1", "lib/key", "2"))
	must(t, err)
	t.Chdir(base + "/app")
	for _, pattern := range []string{"../lib/key", base + string(os.PathSeparator) + "lib/key", "lib/key"} {
		texts, err := ResolvePatterns(".", []string{pattern})
		must(t, err)
		l, err := Scanner{Exclude: texts, FollowLinks: true}.Scan(t.Context(), ".")
		if err != nil || len(l.Entries) != 1 || l.Entries[0].Path != "lib/code" {
			t.Errorf("%s: listed %v: %v", pattern, l.Entries, err)
		}
	}
}
