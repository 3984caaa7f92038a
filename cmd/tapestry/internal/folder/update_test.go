//go:build unix

package folder

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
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

func newReplica(t *testing.T, src string) *replica {
	r := &replica{t, t.TempDir(), Options{Update: true, Records: t.TempDir()}}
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
	old := build(t, "a", "1", "b", "22", "dir/f", "moved", "file", "x", "gone/empty", "/", "link", "->a")
	next := build(t, "a", "22", "b", "1", "dir", "->file", "file/f", "moved", "link", "", "new", "new", "twin", "new")
	for at, crashed := 0, true; crashed; at++ {
		r, steps := newReplica(t, old), 0
		crashed = crashes(func() bool { steps++; return steps > at }, func() { r.get(next) })
		record, err := ReadRecord(r.Records, r.dir)
		must(t, err)
		if fetches := r.get(next); fetches > 1 || record.Switching && fetches > 0 {
			t.Errorf("after step %d: %d fetches", at, fetches)
		}
		wantTree(t, r.dir, dump(t, next))
	}
}

func TestPrivateAtEveryStep(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0o022))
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
	defer syscall.Umask(syscall.Umask(0o022))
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
		target, err := Prepare(t.Context(), r.dir, encode(t, m), r.Options)
		must(t, err)
		must(t, target.Write(m.Entries[0], []byte("1")))
		must(t, target.Write(m.Entries[1], []byte("22")))
		err = target.Finish()
		if n := len(target.Report().Failed); !errors.Is(err, syscall.ENAMETOOLONG) || n != 4 || string(readFile(t, r.dir, "z")) != "1" {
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
		target := Target{deferred: test.deferred}
		target.blobs = test.blobs
		target.replace = map[string]*occupant{"a": {allocated: 100}, "b": {allocated: 30}}
		if got := target.peakGrowth(); got != test.want {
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
