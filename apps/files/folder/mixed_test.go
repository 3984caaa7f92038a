package folder

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

func (r *replica) has(p string) bool {
	_, err := os.Lstat(filepath.Join(r.dir, p))
	return err == nil
}

func TestPlainGetContinuesHistoryIfMostFilesRecur(t *testing.T) {
	for name, c := range map[string]struct {
		first, second []string
		continues     bool
	}{
		"no file":         {[]string{"old", "->a"}, []string{"a", "1"}, false},
		"none of one":     {[]string{"old", "0"}, []string{"a", "1"}, false},
		"one of one":      {[]string{"old", "0"}, []string{"renamed", "0"}, true},
		"half":            {[]string{"old", "0", "a", "1"}, []string{"a", "1", "twin", "1"}, false},
		"most by path":    {[]string{"old", "0", "a", "1", "b", "2"}, []string{"a", "3", "b", "4"}, true},
		"most by content": {[]string{"old", "0", "a", "1", "b", "2"}, []string{"d/a", "1", "d/b", "2"}, true},
		"only empty ones": {[]string{"old", "0", "a", "", "b", ""}, []string{"a", "", "b", ""}, false},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReplica(t, build(t, c.first...))
			second := build(t, c.second...)
			r.Update, r.Force = false, true
			r.get(second)
			r.Update, r.Force = true, false
			r.get(second)
			if r.has("old") == c.continues {
				t.Errorf("after the update, the tree is\n%s", dump(t, r.dir))
			}
		})
	}
}

func TestUpdateBesideAnotherFolder(t *testing.T) {
	report := []string{"text", "1", "draft", "2", "notes", "3"}
	photos := []string{"photo", "4"}
	for name, c := range map[string]struct {
		first, second, next []string
		conflict            bool
		want                []string
	}{
		"the latest, mostly new": {photos, report, []string{"text", "5"}, false, []string{"text", "5"}},
		"the earlier, renamed":   {report, photos, []string{"new", "5"}, false, append([]string{"new", "5"}, report...)},
		"the earlier, changed":   {report, photos, []string{"text", "5", "draft", "2", "notes", "3"}, true, report},
	} {
		for _, released := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", released=", released), func(t *testing.T) {
				r := newReplica(t, build(t, c.first...))
				r.Update = false
				r.get(build(t, c.second...))
				if released {
					r.recordAsReleased(build(t, c.first...), false)
				}
				r.Update = true
				next := build(t, c.next...)
				if !c.conflict {
					r.get(next)
				} else if _, err := Prepare(t.Context(), r.dir, describe(t, next), r.Options); !errors.As(err, new(*ConflictError)) {
					t.Errorf("Prepare = %v, want a conflict", err)
				}
				wantTree(t, r.dir, dump(t, build(t, slices.Concat(photos, c.want)...)))
			})
		}
	}
}

// recordAsReleased rewrites the record as release 0.4.0 has it, with earlier as an older version.
func (r *replica) recordAsReleased(earlier string, switching bool) {
	m, err := Decode(describe(r.T, earlier).Manifest)
	must(r, err)
	record, err := ReadRecord(r.Records, r.dir)
	must(r, err)
	must(r, record.save(record.Version, &plan{older: m.Entries}, switching))
	released := bytes.Replace(readFile(r.T, record.path, ""), []byte(`,"one_folder":true`), nil, 1)
	must(r, os.WriteFile(record.path, released, 0o600))
}

func TestUpdateCompletesReleasedSwitch(t *testing.T) {
	old, next := build(t, "old", "1"), build(t, "new", "2")
	r := newReplica(t, next)
	must(t, os.CopyFS(r.dir, os.DirFS(old)))
	r.recordAsReleased(old, true)
	r.get(next)
	wantTree(t, r.dir, dump(t, next))
}

// Three folders with a common file are downloaded into one directory, and updated in any order. No
// download deletes a file of another folder, and an update of the latest one deletes its own.
func TestRandomFoldersInOneDirectory(t *testing.T) {
	for _, seed := range sizetest.Search(t, 0, 10) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			r := &replica{t, t.TempDir(), Options{Force: true, Confirm: agree, Records: t.TempDir()}}
			var files [3][]string
			latest, added := -1, ""
			for step := range 12 {
				i := random.IntN(len(files))
				r.Update = files[i] != nil && random.IntN(4) > 0
				license := "LICENSE"
				if random.IntN(4) == 0 { // All names change.
					license += fmt.Sprint(step)
					files[i] = nil
				}
				exact := r.Update && i == latest && files[i] != nil
				dropped := added
				files[i] = slices.DeleteFunc(files[i], func(p string) bool { return p == dropped })
				for n := range 2 {
					added = fmt.Sprint([]string{"", "d/"}[random.IntN(2)], step, "-", n)
					files[i] = append(files[i], added)
				}
				version := []string{license, "common"}
				for _, p := range files[i] {
					version = append(version, p, fmt.Sprint(p, random.IntN(2)))
				}
				r.get(build(t, version...))
				latest = i
				for _, p := range slices.Concat(files[:]...) {
					if !r.has(p) {
						t.Fatalf("step %d: %s is lost", step, p)
					}
				}
				if exact && r.has(dropped) {
					t.Fatalf("step %d: %s remains", step, dropped)
				}
			}
		})
	}
}

func TestUpdateNeedsConsentToDeleteMost(t *testing.T) {
	old := []string{"a", "1", "b", "2", "d/c", "3", "large", "45678"}
	for name, c := range map[string]struct {
		next []string
		lost Amount // zero if the update needs no consent
	}{
		"empty version":      {nil, Amount{4, 8}},
		"one common name":    {[]string{"a", "9", "new", "0"}, Amount{3, 7}},
		"half of the files":  {[]string{"a", "1", "large", "45678"}, Amount{}},
		"most files":         {[]string{"large", "45678"}, Amount{3, 3}},
		"most bytes":         {old[:6], Amount{1, 5}},
		"all renamed":        {[]string{"e/a", "1", "e/b", "2", "c", "3", "d", "45678"}, Amount{}},
		"all rewritten":      {[]string{"a", "", "b", "x", "d/c", "y", "large", "z"}, Amount{}},
		"other kinds":        {[]string{"a", "/", "b", "->a", "d", "x", "large", "45678"}, Amount{3, 3}},
		"moved to exclusion": {append(old[:6:6], "skip", "45678"), Amount{1, 5}},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReplica(t, build(t, old...))
			must(t, r.Exclude.Add([]string{"skip"}))
			next := build(t, c.next...)
			r.Confirm = nil
			if c.lost != (Amount{}) {
				for _, r.Force = range []bool{false, true} {
					_, err := Prepare(t.Context(), r.dir, describe(t, next), r.Options)
					if loss, ok := errors.AsType[*LossError](err); !ok || loss.Lost != c.lost || loss.Total != (Amount{4, 8}) {
						t.Fatalf("Prepare = %v, want a loss of %v", err, c.lost)
					}
					wantTree(t, r.dir, dump(t, build(t, old...)))
				}
				r.Confirm = agree
			}
			r.get(next)
			must(t, os.RemoveAll(filepath.Join(next, "skip")))
			wantTree(t, r.dir, dump(t, next))
		})
	}
}

// The update deletes exactly half of the bytes, which is more than half once "a" has shrunk.
func TestInterruptedUpdateNeedsNoConsent(t *testing.T) {
	next := build(t, "a", "1")
	for at, crashed := 0, true; crashed; at++ {
		r, steps := newReplica(t, build(t, "a", "22", "b", "33")), 0
		r.Confirm = nil
		crashed = crashes(func() bool { steps++; return steps > at }, func() { r.get(next) })
		r.get(next)
		wantTree(t, r.dir, dump(t, next))
	}
}
