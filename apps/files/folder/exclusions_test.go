package folder

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
)

func (r *replica) exclude(patterns ...string) {
	r.Exclude = Exclusions{}
	must(r, r.Exclude.Add(patterns))
}

func TestExcludedPathsAreNeitherWrittenNorDeleted(t *testing.T) {
	src := build(t, "a", "1", ".env", "theirs", "logs/x.log", "2", "uploads/f", "3", "sub/uploads", "4")
	dst := build(t, "a", "0", ".env", "mine", "uploads/mine", "5", "old/f", "6", "old/d/y.log", "7", "gone/f", "8")
	r := &replica{t, dst, Options{Update: true, Delete: true, Times: true}}
	r.exclude(".env", "*.log", "/uploads/")
	then := time.Unix(1e9, 0)
	must(t, os.Chtimes(dst+"/.env", then, then))
	report := r.report(src, describe(t, src))
	wantTree(t, dst, dump(t, build(t, "a", "1", ".env", "mine", "logs", "/", "uploads/mine", "5", "sub/uploads", "4", "old/d/y.log", "7")))
	if want := []string{".env", "logs/x.log", "old/d/y.log", "uploads"}; !slices.Equal(report.Excluded, want) || report.Files != 2 {
		t.Errorf("%d files, and %q are excluded; want 2 and %q", report.Files, report.Excluded, want)
	}
	if info, err := os.Stat(dst + "/.env"); err != nil || !info.ModTime().Equal(then) {
		t.Errorf("the time of an excluded file has changed: %v", err)
	}
}

func TestExcludedContentIsInTheWayOfAFile(t *testing.T) {
	r := &replica{t, build(t, "d/.env", "mine"), Options{Update: true, Delete: true}}
	r.exclude(".env")
	if _, err := Prepare(t.Context(), r.dir, describe(t, build(t, "d", "file")), r.Options); !errors.As(err, new(*ConflictError)) {
		t.Errorf("Prepare = %v, want a conflict", err)
	}
}

func TestExcludedPathsKeepTheirRecord(t *testing.T) {
	r := newReplica(t, build(t, "a", "1", "skipped", "1", "dropped", "1", "emptied", "a file"))
	must(t, os.WriteFile(r.dir+"/mine", []byte("same"), 0o666))
	r.exclude("skipped", "dropped", "mine", "x")
	r.get(build(t, "a", "2", "skipped", "2", "mine", "same", "emptied/x", "2"))
	r.exclude()
	r.get(build(t, "a", "3", "skipped", "3"))
	wantTree(t, r.dir, dump(t, build(t, "a", "3", "skipped", "3", "mine", "same")))
}

func TestFormerDirectoryOfExcludedFileIsDeletedOnce(t *testing.T) {
	r := newReplica(t, build(t, "a", "1", "d/x.log", "2"))
	r.exclude("*.log")
	next := build(t, "a", "1")
	r.get(next)
	must(t, os.Remove(r.dir+"/d/x.log"))
	r.get(next)
	wantTree(t, r.dir, dump(t, next))
	must(t, os.Mkdir(r.dir+"/d", 0o777))
	r.get(next)
	wantTree(t, r.dir, dump(t, build(t, "a", "1", "d", "/")))
}

func TestExclusionsOfSharedDirectory(t *testing.T) {
	top := build(t, "srv/site/sub/f", "1", "srv/site/cache/f", "1", "srv/site/socket", "", "srv/site2", "/", "current", "->srv/site",
		"srv/site/sub/lib", "->../../../ext/lib", "ext/lib", "/")
	paths := []string{".env", "sub/.env", "sub/key", "key", "socket", "site/.env", "site/sub/key", "site/socket", "site2/.env", "site", "lib/.env", "gone"}
	for target, want := range map[string][]string{
		"srv/site":         {".env", "sub/.env", "sub/key", "socket", "site/.env", "site2/.env", "lib/.env"},
		"current/":         {".env", "sub/.env", "sub/key", "socket", "site/.env", "site2/.env", "lib/.env"},
		"srv":              {"site/.env", "site/sub/key", "site/socket"},
		"current/sub":      {".env", "sub/.env", "key", "site/.env", "site2/.env", "lib/.env"},
		"current/new/copy": {".env", "sub/.env", "site/.env", "site2/.env", "lib/.env"},
		"srv/site/cache":   nil,
		"srv/site2":        nil,
		"current/sub/lib":  {".env", "sub/.env", "site/.env", "site2/.env", "lib/.env"},
		"ext":              {"lib/.env"},
	} {
		for _, shared := range []string{"srv/site", "current"} {
			var x Exclusions
			must(t, x.AddShared(top+"/"+target, Share{
				Dir: top + "/" + shared, Exclude: []string{".env", "sub/key", "cache"}, Omitted: []string{"socket", "gone"}, Followed: []string{"sub/lib"},
			}))
			if got := slices.DeleteFunc(slices.Clone(paths), func(p string) bool { return topMatch(p, x.matches) == "" }); !slices.Equal(got, want) {
				t.Errorf("%s is shared, and %s keeps %q; want %q", shared, target, got, want)
			}
		}
	}
}

func TestExclusionsRespectCase(t *testing.T) {
	r := &replica{t, build(t, "uploads/f", "1", "UPLOADS/g", "2", "Uploads/h", "3"), Options{Update: true, Delete: true}}
	r.exclude("uploads")
	want := dump(t, r.dir) // if the file system ignores case
	if !SameFile(r.dir+"/uploads", r.dir+"/UPLOADS") {
		want = dump(t, build(t, "uploads/f", "1"))
	}
	r.get(build(t))
	wantTree(t, r.dir, want)
}

func TestExcludedContentKeepsTheModeOfTheTarget(t *testing.T) {
	ostest.SkipOnWindows(t, "file modes")
	for _, c := range []struct{ source, target fs.FileMode }{{0o755, 0o700}, {0o700, 0o755}} {
		src := build(t, "a", "1")
		r := &replica{t, build(t, ".env", "secret"), Options{Update: true, Delete: true, Perms: true, Umask: 0o022}}
		r.exclude(".env")
		must(t, os.Chmod(src, c.source))
		must(t, os.Chmod(r.dir, c.target))
		r.get(src)
		r.wantModes(map[string]fs.FileMode{".": c.target})
	}
}
