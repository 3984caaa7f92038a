package folder

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
)

// crashes calls run, and step before each of its changes to the disk. Once step returns true, run
// makes no further change, not even in deferred calls.
func crashes(step func() bool, run func()) (crashed bool) {
	testHookStep = func() {
		if crashed = crashed || step(); crashed {
			panic("crash")
		}
	}
	defer func() {
		testHookStep = func() {}
		if crashed {
			recover()
		}
	}()
	run()
	return false
}

// A replica is a target with a record.
type replica struct {
	*testing.T
	dir string
	Options
}

func agree(*LossError) error { return nil }

func newReplica(t *testing.T, src string) *replica {
	r := &replica{t, t.TempDir(), Options{Update: true, Confirm: agree, Records: t.TempDir()}}
	r.get(src)
	return r
}

func (r *replica) prepare(src string) *Target {
	r.Helper()
	target, err := Prepare(r.Context(), r.dir, describe(r.T, src), r.Options)
	must(r, err)
	return target
}

func (r *replica) get(src string) (fetches int) {
	r.Helper()
	target := r.prepare(src)
	defer target.Close()
	fetches = supply(r.T, src, target)
	must(r, target.Finish())
	return fetches
}

// wantHidden fails if another user can read a file that contains "secret".
func wantHidden(t *testing.T, dir string) {
	t.Helper()
	must(t, filepath.Walk(dir, func(p string, info fs.FileInfo, err error) error {
		switch {
		case err != nil:
			return err
		case info.IsDir() && info.Mode()&0o011 == 0:
			return fs.SkipDir
		case info.Mode().IsRegular() && info.Mode()&0o044 != 0 && strings.Contains(string(readFile(t, p, "")), "secret"):
			t.Errorf("%s is readable", p)
		}
		return nil
	}))
}

func TestCrashAtEveryStep(t *testing.T) {
	synctest.Test(t, crashAtEveryStep)
}

func TestCrashAtEveryStepWithoutExchange(t *testing.T) {
	defer func() { testHookExchange = exchangeNames }()
	testHookExchange = func(*os.File, string, string) error { return errors.ErrUnsupported }
	synctest.Test(t, crashAtEveryStep)
}

func TestChangeOfTypeKeepsLateFiles(t *testing.T) {
	r := newReplica(t, build(t, "d/sub/f", "1"))
	next := build(t, "d", "file")
	target := r.prepare(next)
	supply(t, next, target)
	must(t, os.WriteFile(r.dir+"/d/sub/mine", nil, 0o666))
	if err := target.Finish(); !errors.As(err, new(*ConflictError)) || !r.has("d/sub/f") {
		t.Errorf("Finish = %v, and leaves\n%s", err, dump(t, r.dir))
	}
	must(t, errors.Join(target.Close(), os.Remove(r.dir+"/d/sub/mine")))
	r.get(next)
	wantTree(t, r.dir, dump(t, next))
}

func crashAtEveryStep(t *testing.T) {
	old := build(t, "a", "1", "b", "22", "dir/f", "moved", "file", "x", "gone/empty", "/", "link", "->a")
	next := build(t, "a", "22", "b", "1", "dir", "->file", "file/f", "moved", "link", "", "new", "new", "twin", "new")
	for at, crashed := 0, true; crashed; at++ {
		r, steps := newReplica(t, old), 0
		crashed = crashes(func() bool { steps++; return steps > at }, func() { r.get(next) })
		record, err := ReadRecord(r.Records, r.dir)
		must(t, err)
		if fetches := r.get(next); fetches > 1 || (record.Switching && fetches > 0) {
			t.Errorf("after step %d: %d fetches", at, fetches)
		}
		wantTree(t, r.dir, dump(t, next))
	}
}

func TestPrivateAtEveryStep(t *testing.T) {
	setUmask(t, 0o022)
	for _, private := range []string{".", "d", "d/key"} {
		for _, content := range []string{"secret", "secrets"} { // See supply.
			for _, how := range []string{"first", "force", "update", "local mode"} {
				src := build(t, "d/key", content)
				r := newReplica(t, build(t, "d/key", "old"))
				r.Force = how == "force"
				r.Update = !r.Force
				if how == "first" {
					r.dir = t.TempDir()
				}
				where := src
				if how == "local mode" {
					where = r.dir
				}
				must(t, os.Chmod(filepath.Join(where, private), 0o700))
				crashes(func() bool { wantHidden(t, r.dir); return false }, func() { r.get(src) })
			}
		}
	}
}

func TestEditsDuringDownload(t *testing.T) {
	next := build(t, "added", "new", "renamed", "333", "replaced", "new")
	for _, name := range []string{"added", "deleted", "moved", "replaced"} {
		r := newReplica(t, build(t, "deleted", "111", "replaced", "222", "moved", "333"))
		target := r.prepare(next)
		p := filepath.Join(r.dir, name)
		info, err := os.Stat(p)
		must(t, os.WriteFile(p, []byte("own"), 0o666))
		if err == nil {
			must(t, os.Chtimes(p, time.Time{}, info.ModTime()))
		}
		supply(t, next, target)
		before := dump(t, r.dir)
		err = target.Finish()
		if c, ok := errors.AsType[*ConflictError](err); !ok || !slices.Equal(c.Paths, []string{name}) {
			t.Errorf("editing %s: %v", name, err)
		}
		wantTree(t, r.dir, before)
		target.Close()
		_, err = Prepare(t.Context(), r.dir, describe(t, next), r.Options)
		if c, ok := errors.AsType[*ConflictError](err); !ok || !slices.Equal(c.Paths, []string{name}) {
			t.Errorf("the run after editing %s: %v", name, err)
		}
	}
}

func TestReuseWithoutRecord(t *testing.T) {
	setUmask(t, 0o022)
	src := build(t, "a", "1", "b", "2", "kept", "3", "twin", "3", "new/f", "4", "stolen", "5")
	dst := build(t, "a", "2", "b", "1", "kept", "3", "old/f", "4", "private/f", "5")
	must(t, os.Chmod(filepath.Join(dst, "private"), 0o700))
	r := &replica{t, dst, Options{Force: true}}
	target := r.prepare(src)
	defer target.Close()
	if missing := target.Missing(); len(missing) != 1 || missing[0].Path != "stolen" {
		t.Errorf("missing %v", missing)
	}
	if got := target.Report().Leftovers; !slices.Equal(got, []string{"old", "private"}) {
		t.Errorf("leftovers %q", got)
	}
}

func TestContinuesPastBadName(t *testing.T) {
	long := strings.Repeat("a", 2000)
	m := of(file(long, "1"), file(long+"d/f", "22"), file(long+"e", ""), link(long+"l", "z"), file("z", "1"))
	for _, old := range []string{build(t), build(t, "old", "old")} {
		r := newReplica(t, old)
		r.Delete = true
		target, err := Prepare(t.Context(), r.dir, encode(t, m), r.Options)
		must(t, err)
		must(t, target.Write(m.Entries[0], []byte("1")))
		must(t, target.Write(m.Entries[1], []byte("22")))
		err = target.Finish()
		isTooLong := errors.Is(err, syscall.ENAMETOOLONG) || (runtime.GOOS == "windows" && err != nil)
		if n := len(target.Report().Failed); !isTooLong || n != 4 || string(readFile(t, r.dir, "z")) != "1" {
			t.Errorf("%d failures: %.50v", n, err)
		}
		target.Close()
	}
}

func TestPeakGrowth(t *testing.T) {
	a, b, c := &Entry{Path: "a", Size: 100}, &Entry{Path: "b", Size: 30}, &Entry{Path: "c", Size: 100}
	both := []*blob{{entries: []*Entry{a}}, {entries: []*Entry{b}}}
	for name, test := range map[string]struct {
		blobs    []*blob
		deferred bool
		want     int64
	}{
		"nothing":       {},
		"one at a time": {both, false, 100},
		"all staged":    {both, true, 130},
		"resumed":       {[]*blob{{entries: []*Entry{a}, allocated: 60}}, false, 40},
		"twins":         {[]*blob{{entries: []*Entry{a, c}}}, true, 200},
		"renamed":       {[]*blob{{entries: []*Entry{c}, moved: true}}, true, 0},
		"sparse source": {[]*blob{{entries: []*Entry{c}, source: &occupant{allocated: 7}}}, false, 7},
	} {
		p := plan{deferred: test.deferred, blobs: test.blobs}
		p.replace = map[string]*occupant{"a": {allocated: 100}, "b": {allocated: 30}}
		if got := p.peakGrowth(0, volumes{{}}, nil); got != test.want {
			t.Errorf("%s: %d bytes, want %d", name, got, test.want)
		}
	}
}

func TestSparseFileLargerThanDisk(t *testing.T) {
	v := encode(t, of(Entry{Path: "image", Size: 1 << 59, SHA256: [32]byte{1}}))
	v.Modes = deflateHints([]byte{0, sparseFlag})
	target, err := Prepare(t.Context(), t.TempDir(), v, Options{})
	if err != nil {
		t.Fatalf("the holes were counted: %v", err)
	}
	target.Close()
}

func TestDamagedRecord(t *testing.T) {
	src := build(t, "a", "1")
	r := newReplica(t, src)
	record, err := ReadRecord(r.Records, r.dir)
	must(t, err)
	must(t, os.Truncate(record.path, int64(len(readFile(t, record.path, ""))-1)))
	if _, err := Prepare(t.Context(), r.dir, describe(t, src), r.Options); err == nil || !strings.Contains(err.Error(), record.path) {
		t.Errorf("an update: %v", err)
	}
	r.Update = false
	target := r.prepare(src)
	defer target.Close()
	if err := target.Finish(); err != nil || len(target.Report().Warnings) != 1 {
		t.Errorf("a restore: %q, %v", target.Report().Warnings, err)
	}
}

func TestRecordRetention(t *testing.T) {
	r := newReplica(t, build(t))
	record, err := ReadRecord(r.Records, r.dir)
	must(t, err)
	survives := func(age time.Duration) bool {
		must(t, os.Chtimes(record.path, time.Time{}, time.Now().Add(-age)))
		pruneRecords(r.Records)
		_, err := os.Stat(record.path)
		return err == nil
	}
	if !survives(2 * recordRetention) {
		t.Fatal("the record of an existing directory was deleted")
	}
	must(t, os.Remove(r.dir))
	if !survives(recordRetention-time.Hour) || survives(recordRetention+time.Hour) {
		t.Error("the record of an absent directory did not expire on time")
	}
}

func TestUpdateKeepsFilesThatItFound(t *testing.T) {
	mine := []string{"d/f", "mine", "dir", "/", "empty", "", "link", "->d"}
	more := append([]string{"other", "1"}, mine...)
	for name, c := range map[string]struct {
		had, version             []string
		recorded, force, adopted bool
	}{
		"a record":            {had: mine, version: mine, recorded: true},
		"a record, and force": {had: mine, version: more, recorded: true, force: true, adopted: true},
		"fewer files":         {had: mine, version: more},
		"more files":          {had: more, version: mine},
		"an exact copy":       {had: mine, version: mine, adopted: true},
		"force":               {had: mine, version: more, force: true, adopted: true},
	} {
		t.Run(name, func(t *testing.T) {
			r := &replica{t, t.TempDir(), Options{Update: true, Force: c.force, Confirm: agree, Records: t.TempDir()}}
			if c.recorded {
				r.get(build(t))
			}
			must(t, os.CopyFS(r.dir, os.DirFS(build(t, c.had...))))
			want := dump(t, r.dir)
			if c.adopted {
				want = ""
			}
			r.get(build(t, c.version...))
			related := append([]string{"common", "2"}, c.version...)
			r.get(build(t, related...))
			r.get(build(t, "common", "2"))
			must(t, os.Remove(r.dir+"/common"))
			wantTree(t, r.dir, want)
		})
	}
}

func TestManifestCannotCopyPrivateFiles(t *testing.T) {
	setUmask(t, 0o022)
	r := newReplica(t, build(t, "edited", "old"))
	must(t, os.WriteFile(filepath.Join(r.dir, "edited"), []byte("secret 1"), 0o666))
	must(t, os.CopyFS(r.dir, os.DirFS(build(t, "listed/key", "secret 2", "closed/key", "secret 3"))))
	for p, mode := range map[string]fs.FileMode{"edited": 0o600, "listed": 0o700, "closed": 0o744} {
		must(t, os.Chmod(filepath.Join(r.dir, p), mode))
	}
	r.Update = false
	target := r.prepare(build(t, "1", "secret 1", "2", "secret 2", "3", "secret 3", "listed", "/"))
	defer target.Close()
	wantHidden(t, r.dir)
}

func TestUnwritableDirectoryKeepsOldVersion(t *testing.T) {
	next := build(t, "a", "new", "d/f", "old", "d/sub/f", "new")
	r := newReplica(t, build(t, "a", "old", "d/f", "old"))
	d := filepath.Join(r.dir, "d")
	must(t, os.MkdirAll(filepath.Join(d, new(Entry).siblingName(), "x"), 0o777)) // This fails the probe, even for root.
	target := r.prepare(next)
	defer target.Close()
	supply(t, next, target)
	before := dump(t, r.dir)
	if err := target.Finish(); err == nil || !strings.Contains(err.Error(), "d/sub/f") {
		t.Errorf("Finish = %v", err)
	}
	wantTree(t, r.dir, before)
}

func TestWarnsWithoutModes(t *testing.T) {
	ostest.SkipOnWindows(t, "file modes")
	p, err := DryRun(t.Context(), t.TempDir(), encode(t, of(file("key", "1"))), Options{Records: t.TempDir()})
	must(t, err)
	if len(p.Warnings) != 1 || !strings.Contains(p.Warnings[0], "no modes") {
		t.Errorf("the warnings are %q", p.Warnings)
	}
}

func TestPermissionErrorNamesLocalCopy(t *testing.T) {
	var report reporter
	report.reject("a", &fs.PathError{Err: syscall.EACCES})
	if err := report.failure(); !errors.Is(err, fs.ErrPermission) || !strings.Contains(err.Error(), "local copy") {
		t.Errorf("failure = %v", err)
	}
}

func failLinks(t *testing.T, to string, err error) {
	t.Cleanup(func() { testHookSymlink = (*os.Root).Symlink })
	testHookSymlink = func(dir *os.Root, target, name string) error {
		if target == to {
			return err
		}
		return dir.Symlink(target, name)
	}
}

func (r *replica) wantFailure(src string, want error) {
	r.Helper()
	target := r.prepare(src)
	defer target.Close()
	supply(r.T, src, target)
	if err := target.Finish(); !errors.Is(err, want) {
		r.Errorf("Finish = %v, want %v", err, want)
	}
}

func TestSwitchStopsAtFailure(t *testing.T) {
	for name, next := range map[string]string{
		"an addition": build(t, "current", "->v2", "v2/f", "new", "v2/x", "->bad"),
		"a detour":    build(t, "current/f", "new", "current/x", "->bad"),
		"a link":      build(t, "current", "->bad", "bad/f", "new"),
	} {
		r := newReplica(t, build(t, "current", "->v1", "v1/f", "old"))
		failLinks(t, "bad", syscall.EIO)
		for range 3 {
			r.wantFailure(next, syscall.EIO)
		}
		data, _ := os.ReadFile(r.dir + "/current/f")
		if tree := dump(t, r.dir); string(data) != "old" || strings.Count(tree, `"new"`) != 1 {
			t.Errorf("%s leaves\n%s", name, tree)
		}
		failLinks(t, "", nil)
		if n := r.get(next); n != 0 {
			t.Errorf("%s: %d files were fetched again", name, n)
		}
		wantTree(t, r.dir, dump(t, next))
	}
}

func TestSwitchCompletesWithoutLinks(t *testing.T) {
	r := newReplica(t, build(t, "d", "1", "old", "2"))
	failLinks(t, "f", errLinkDenied)
	r.wantFailure(build(t, "d/f", "3", "d/link", "->f", "link", "->f"), errNoLinks)
	wantTree(t, r.dir, dump(t, build(t, "d/f", "3")))
}
