package folder

import (
	"encoding/binary"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"
)

func TestHintsRoundTrip(t *testing.T) {
	dir := build(t, "a/b/key", "x", "a/bb/c", "x", "a.b", "x", "d/link", "->none")
	paths := []string{"", "a", "a/b", "a/b/key", "a/bb", "a/bb/c", "a.b", "d"}
	for i, p := range paths {
		must(t, os.Chmod(filepath.Join(dir, p), 0o777&^fs.FileMode(i*9)))
		must(t, os.Chtimes(filepath.Join(dir, p), time.Time{}, time.Unix(int64(1+i%3)<<29, int64(i%2)*999_999_999)))
	}
	l, err := Scanner{}.Scan(t.Context(), dir)
	must(t, err)
	modes, times, err := ReadHints(t.Context(), dir, l.Manifest)
	must(t, err)
	h, err := decodeHints(l.Manifest, modes, times)
	if err != nil || !slices.Equal(h.Paths(), paths) {
		t.Fatalf("%q, %v", h.Paths(), err)
	}
	for i, p := range paths {
		info, err := os.Stat(filepath.Join(dir, p))
		must(t, err)
		if at, _ := h.ModTime(p); h.Mask(p) != fs.FileMode(i*9) || !at.Equal(info.ModTime()) {
			t.Errorf("%q: %v, %v", p, h.Mask(p), at)
		}
	}
	for _, count := range []int{0, 1, len(paths) - 1, len(paths) + 1} {
		if CheckHints(count, modes, nil) == nil || CheckHints(count, nil, times) == nil {
			t.Errorf("accepted for %d paths", count)
		}
	}
}

func TestHintsAreUntrusted(t *testing.T) {
	h, err := decodeHints(new(Manifest), deflateHints([]byte{0xff}), nil)
	if _, known := h.ModTime(""); err != nil || known || !h.Sparse("") || h.Mask("") != 0o077 {
		t.Errorf("%+v, %v", h, err)
	}
	for at, valid := range map[[2]int64]bool{
		{maxSeconds, 1e9 - 1}: true, {-maxSeconds, 0}: true,
		{maxSeconds + 1, 0}: false, {-maxSeconds - 1, 0}: false, {0, 1e9}: false, {0, -1}: false,
	} {
		if err := CheckHints(1, nil, deflateHints(binary.AppendVarint(binary.AppendVarint(nil, at[0]), at[1]))); err == nil != valid {
			t.Errorf("%v: %v", at, err)
		}
	}
	for _, bad := range [][]byte{{0xff}, deflateHints(make([]byte, 1<<20)), deflateHints(make([]byte, 1000))[:5]} {
		if CheckHints(1000, bad, nil) == nil || CheckHints(500, nil, bad) == nil {
			t.Errorf("accepted %d bytes", len(bad))
		}
	}
}
