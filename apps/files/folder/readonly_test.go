package folder

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
)

// setWritable is like chmod -R with u+w or a-w.
func setWritable(t *testing.T, dir string, writable bool) {
	must(t, filepath.Walk(dir, func(p string, info fs.FileInfo, err error) error {
		switch {
		case err != nil || info.Mode()&fs.ModeSymlink != 0:
			return err
		case writable:
			return os.Chmod(p, info.Mode()|ownerWrite)
		}
		return os.Chmod(p, info.Mode()&^anyWrite)
	}))
}

func TestReadOnlyCopyStaysSoAfterEveryCrash(t *testing.T) {
	dropRoot(t)
	setUmask(t, 0o002)
	old := build(t, "a", "1", "kept/f", "22", "kept/same", "5", "gone/d/f", "moved", "dir/f", "3", "file", "4")
	next := build(t, "a", "22", "kept/f", "1", "kept/same", "5", "new/d/f", "moved", "new/e", "/", "dir", "", "file/d/f", "6", "link", "->a")
	want := strings.NewReplacer("-rw-rw-r--", "-r--r--r--", "drwxrwxr-x", "dr-xr-xr-x").Replace(dump(t, next))
	synctest.Test(t, func(t *testing.T) {
		for at, crashed := 0, true; crashed; at++ {
			r, steps := newReplica(t, old), 0
			r.Delete = at%2 == 0
			r.Perms = true
			r.Umask = 0o002
			setWritable(t, r.dir, false)
			_, err := DryRun(t.Context(), r.dir, describe(t, next), r.Options)
			must(t, err)
			crashed = crashes(func() bool { steps++; return steps > at }, func() { r.get(next) })
			r.get(next)
			wantTree(t, r.dir, want)
			r.wantModes(map[string]fs.FileMode{".": 0o555})
			setWritable(t, r.dir, true)
			if r.get(next); !IsWritable(r.dir) {
				t.Fatalf("after step %d: a later update has made the copy read-only", at)
			}
		}
	})
}

func TestReadOnlyDirectoryAffectsOnlyItsContent(t *testing.T) {
	dropRoot(t)
	setUmask(t, 0o022)
	r := newReplica(t, build(t, "locked/f", "1", "locked/open/f", "2", "private/f", "3"))
	chmodAll(t, r.dir, map[string]fs.FileMode{"locked": 0o555, "private": 0o555})
	defer setWritable(t, r.dir, true)
	next := build(t, "locked/f", "4", "locked/g", "5", "locked/open/g", "6", "new/f", "7", "private/f", "8")
	chmodAll(t, next, map[string]fs.FileMode{"private": 0o700})
	r.get(next)
	r.wantModes(map[string]fs.FileMode{
		"locked": 0o555, "locked/f": 0o644, "locked/g": 0o444, "locked/open": 0o755, "locked/open/g": 0o644, "new": 0o755, "private": 0o500,
	})
}

func TestReadOnlyDirectoryFailsDryRunWithoutUpdate(t *testing.T) {
	dropRoot(t)
	r := newReplica(t, build(t, "d/f", "1"))
	r.Update = false
	setWritable(t, r.dir, false)
	defer setWritable(t, r.dir, true)
	_, err := DryRun(t.Context(), r.dir, describe(t, build(t, "d/f", "1", "d/new/f", "2")), r.Options)
	if errors.Is(err, fs.ErrPermission) != (os.Geteuid() != 0) {
		t.Errorf("DryRun = %v", err)
	}
}
