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
			r := &replica{t, t.TempDir(), Options{Force: true, Records: t.TempDir()}}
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

func TestUpdateOfOnlyHiddenFilesIsRelatedByPath(t *testing.T) {
	r := newReplica(t, build(t, ".bashrc", "1", ".config/app.yml", "2", ".inputrc", "3"))
	next := build(t, ".bashrc", "4", ".config/app.yml", "5")
	r.get(next)
	wantTree(t, r.dir, dump(t, next))
}

func TestUpdateToUnrelatedVersionNeedsDelete(t *testing.T) {
	photos := []string{"d/1", "one", "d/2", "two", ".keep", "", ".DS_Store", "a", ".git/HEAD", "b", "d/Thumbs.db", "c", "Desktop.ini", "d"}
	gitFiles := []string{".gitignore", "e", ".git/objects/info/packs", "f", ".git/objects/e6/9de29bb2d1d6434b8b29ae775ad8c2e48c5391", "g"}
	photos = append(append(photos, gitFiles...), ".config/a", "h", ".git/objects/ab/cd", "i")
	for name, c := range map[string]struct {
		next    []string
		related bool
	}{
		"other files":        {next: []string{"text", "3"}},
		"no files":           {},
		"same directory":     {next: []string{"d/3", "three"}},
		"same empty file":    {next: []string{"text", "3", ".keep", ""}},
		"incidental paths":   {next: []string{"text", "3", ".DS_Store", "w", ".git/HEAD", "x", "d/Thumbs.db", "y", "Desktop.ini", "z"}},
		"incidental content": {next: []string{"text", "3", ".DS_Store", "a", ".git/HEAD", "b", "d/Thumbs.db", "c", "Desktop.ini", "d"}},
		"Git's boilerplate":  {next: gitFiles},
		"hidden path":        {next: []string{".config/a", "new"}},
		"hidden content":     {next: []string{".config/b", "h"}},
		"hidden file":        {[]string{".config/a", "h"}, true},
		"Git object":         {[]string{".git/objects/ab/cd", "i"}, true},
		"one path recurs":    {[]string{"d/1", "new"}, true},
		"a new type":         {[]string{"d", "->e", "e/1", "new"}, true},
		"one content recurs": {[]string{"renamed", "one"}, true},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReplica(t, build(t, photos...))
			next := build(t, c.next...)
			if !c.related {
				for _, r.Force = range []bool{false, true} {
					_, err := Prepare(t.Context(), r.dir, describe(t, next), r.Options)
					if conflict, ok := errors.AsType[*ConflictError](err); !ok || !conflict.Unrelated {
						t.Fatalf("Prepare = %v, want a conflict", err)
					}
					wantTree(t, r.dir, dump(t, build(t, photos...)))
				}
				r.Delete = true
			}
			r.get(next)
			wantTree(t, r.dir, dump(t, next))
		})
	}
}

func TestUpdateWithLittleInCommon(t *testing.T) {
	for name, versions := range map[string][2][]string{
		"renamed by a build": {{"index.html", "1", "a1.js", "2", "b1.js", "3"}, {"index.html", "4", "a2.js", "5", "b2.js", "6"}},
		"only hidden files":  {{".bashrc", "1", ".vimrc", "2", ".config/old", "3"}, {".bashrc", "4", ".vimrc", "2"}},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReplica(t, build(t, versions[0]...))
			next := build(t, versions[1]...)
			r.get(next)
			wantTree(t, r.dir, dump(t, next))
		})
	}
}
