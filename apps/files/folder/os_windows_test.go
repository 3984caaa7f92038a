package folder

import (
	"slices"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
)

func setUmask(t *testing.T, _ int) { ostest.SkipOnWindows(t, "file modes") }

func makePipe(t *testing.T, _ string) { ostest.SkipOnWindows(t, "named pipes in directories") }

func dropRoot(t *testing.T) { ostest.SkipOnWindows(t, "file modes") }

func TestForbiddenNameDoesNotStopUpdate(t *testing.T) {
	for _, name := range []string{"what?", "a:b", "a*", "<a", "a>", `"a"`, "a|b", "a\tb", `a\b`, "a.", "a ", "NUL", "what?/a"} {
		r := newReplica(t, build(t, "index", "old"))
		next := build(t, "index", "new")
		v := describe(t, next)
		m, err := v.Decode()
		must(t, err)
		bad := m.Entries[0]
		bad.Path = name
		entries := []Entry{m.Entries[0], bad}
		if name < "index" {
			slices.Reverse(entries)
		}
		target, err := Prepare(t.Context(), r.dir, encode(t, &Manifest{Entries: entries}), r.Options)
		must(t, err)
		supply(t, next, target)
		err = target.Finish()
		if failed := target.Report().Failed; err == nil || len(failed) != 1 {
			t.Errorf("%q: Finish = %v, with the failures %v", name, err, failed)
		}
		must(t, target.Close())
		wantTree(t, r.dir, dump(t, next))
	}
}

func TestLinkWithoutDriveLeavesFolder(t *testing.T) {
	for target, want := range map[string]bool{`\a`: true, `/a`: true, `D:a`: true, `D:\a`: true, `a`: false} {
		if got := leaves(position{base: `C:\top`, osPath: `C:\top\sub\link`}, target); got != want {
			t.Errorf("%s: got %t, want %t", target, got, want)
		}
	}
}
