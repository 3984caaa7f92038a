package folder

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// canExchange reports whether the file system of the tests changes types atomically.
func canExchange(t *testing.T) bool {
	dir, err := os.Open(build(t, "a", "/", "b", ""))
	must(t, err)
	defer dir.Close()
	return exchangeNames(dir, "a", "b") == nil
}

func TestSwitchKeepsPathsResolving(t *testing.T) {
	for name, c := range map[string]struct {
		a, b    []string
		retyped bool
	}{
		"a release":      {[]string{"p", "->v1", "v1/f", "1"}, []string{"p", "->v2", "v2/f", "1"}, false},
		"a spelling":     {[]string{"p", "->v", "v/f", "1"}, []string{"p", "->V", "V/f", "1"}, false},
		"a chain":        {[]string{"p", "->a", "a", "->v1", "v1/f", "1"}, []string{"p", "->v1", "a", "->none", "v1/f", "1"}, false},
		"a library":      {[]string{"p/f", "1", "p/g", "->f"}, []string{"p/f", "->g", "p/g", "2"}, false},
		"a directory":    {[]string{"p/e", "0", "p/f", "1"}, []string{"p", "->q", "q/f", "1"}, true},
		"reversed roles": {[]string{"p/f", "1", "q", "->p"}, []string{"p", "->q", "q/f", "2"}, true},
		"a reused name":  {[]string{"p", "->a", "a/f", "1"}, []string{"p", "->b", "a", "file", "b/f", "1"}, false},
	} {
		a, b := build(t, c.a...), build(t, c.b...)
		atomic := !c.retyped || canExchange(t)
		r := newReplica(t, a)
		for _, next := range []string{b, a} {
			crashes(func() bool {
				if _, err := os.Stat(r.dir + "/p/f"); err != nil && atomic {
					t.Errorf("%s: %v in\n%s", name, err, dump(t, r.dir))
				}
				return false
			}, func() { r.get(next) })
			wantTree(t, r.dir, dump(t, next))
		}
	}
}

func TestInterruptedRenameLeavesNoHardLink(t *testing.T) {
	r := newReplica(t, build(t, "old", "1"))
	crashes(func() bool { return r.has("new") }, func() { r.get(build(t, "new", "1")) })
	r.get(build(t, "new", "1", "old", "1"))
	if SameFile(r.dir+"/new", r.dir+"/old") {
		t.Error("an edit of one file would change the other")
	}
}

// inspect returns the record, and what is at the path of e.
func (r *replica) inspect(e Entry) (*Record, *occupant) {
	record, err := ReadRecord(r.Records, r.dir)
	must(r, err)
	info, err := os.Lstat(filepath.Join(r.dir, e.Path))
	must(r, err)
	return record, newOccupant(e.Path, info)
}

func TestStampsFollowOwnChanges(t *testing.T) {
	src := build(t, "a", "1", "b", "22") // See supply.
	r := newReplica(t, src)
	r.Times = true
	chmodAll(t, src, map[string]fs.FileMode{"a": 0o700})
	for range 2 {
		for _, e := range []Entry{file("a", "1"), file("b", "22")} {
			record, o := r.inspect(e)
			var stamps stampSet
			stamps.load(record.Stamps)
			if !stamps.confirm(o, &e) && o.inode.tick() == fineTick {
				t.Errorf("%s has no stamp", e.Path)
			}
		}
		r.get(src)
	}
}

// A failing disk changes a file, but not its inode.
func TestStampsOnlySaveReadingKeptFiles(t *testing.T) {
	e := file("a", "1")
	r := newReplica(t, build(t, "a", "1"))
	must(t, os.WriteFile(r.dir+"/a", []byte("2"), 0o666))
	record, o := r.inspect(e)
	st := stampOf(o, &e)
	record.Stamps = st[:]
	must(t, record.save(record.Version, new(plan), false))
	for name, c := range map[string]struct {
		Options
		version *Manifest
		reads   bool
	}{
		"an update":     {Options{Update: true}, of(e), false},
		"checksum":      {Options{Update: true, Checksum: true}, of(e), true},
		"a plain get":   {Options{}, of(e), true},
		"a replacement": {Options{Update: true}, of(file("a", "3")), true},
		"a deletion":    {Options{Update: true}, of(), true},
	} {
		c.Records = r.Records
		if _, err := DryRun(t.Context(), r.dir, encode(t, c.version), c.Options); (err != nil) != c.reads {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestStampsNeedSettledInodes(t *testing.T) {
	for changed, tick := range map[int64]time.Duration{1e9 + 1: fineTick, 1e9: coarseTick} {
		i, edge := inode{1, changed}, time.Unix(0, changed).Add(tick)
		if i.settled(edge) || !i.settled(edge.Add(1)) {
			t.Errorf("%v does not settle after %v", i, tick)
		}
	}
}

func TestMountIDWithoutStatx(t *testing.T) {
	defer func() { testHookStatx = unix.Statx }()
	dir, err := os.Open(t.TempDir())
	must(t, err)
	defer dir.Close()
	want := mountID(dir)
	for _, result := range []error{nil, unix.ENOSYS} {
		testHookStatx = func(int, string, int, int, *unix.Statx_t) error { return result }
		if got := mountID(dir); got != want {
			t.Errorf("if statx returns %v, the ID is %d, want %d", result, got, want)
		}
	}
}
