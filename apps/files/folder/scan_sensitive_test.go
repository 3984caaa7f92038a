//go:build unix

package folder

import (
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
)

func TestScanRefusesEntriesWithFewerReaders(t *testing.T) {
	dropRoot(t)
	for _, c := range []struct {
		top, dir, file fs.FileMode
		want           string
	}{
		{0o755, 0o755, 0o444, ""},
		{0o777, 0o755, 0o644, ""},
		{0o700, 0o700, 0o600, ""},
		{0o750, 0o755, 0o640, ""},
		{0o711, 0o711, 0o644, ""},
		{0o711, 0o711, 0o600, "d/f"},
		{0o755, 0o755, 0o640, "d/f"},
		{0o755, 0o711, 0o600, "d"},
		{0o755, 0o744, 0o644, "d"},
		{0o755, 0o755, 0o000, ""}, // It is unreadable instead.
	} {
		top := build(t, "d/f", "1")
		for p, mode := range map[string]fs.FileMode{".": c.top, "d": c.dir, "d/f": c.file} {
			must(t, os.Chmod(filepath.Join(top, p), mode))
		}
		l, err := Scanner{Screen: new(Screen)}.Scan(t.Context(), top)
		must(t, err)
		var got string
		for _, e := range l.Sensitive {
			got += e.Path
		}
		if got != c.want {
			t.Errorf("%v, %v, %v: refused %q, want %q", c.top, c.dir, c.file, got, c.want)
		}
	}
}

func TestQuotedPatternMatchesItsPath(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 0))
	parts := []string{"a", "*", "?", "[", "]", "!", "^", ":", "-", `\`, "\n", "\xff", "é", " "}
	for range 2000 {
		name := "."
		for range 1 + random.IntN(6) {
			name += parts[random.IntN(len(parts))]
		}
		resolved, err := ResolvePatterns("/top", []string{QuotePattern(name)})
		must(t, err)
		patterns, err := ParsePatterns(resolved)
		must(t, err)
		if patterns.Match("d/"+name) == "" || patterns.Match(name+"a") != "" {
			t.Fatalf("%q has the pattern %q", name, resolved)
		}
	}
}
