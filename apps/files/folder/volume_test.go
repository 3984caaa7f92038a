package folder

import (
	"io/fs"
	"os"
	"testing"
)

// simulateMount makes the directory point of every target seem to be on device 0.
func simulateMount(t *testing.T, point string) {
	old := testHookMount
	t.Cleanup(func() { testHookMount = old })
	testHookMount = func(p string, _ mount) mount {
		if p == point || below(p, point) {
			return mount{device: 0}
		}
		return mount{device: 1}
	}
}

func TestMountHasItsOwnStagingAndSpace(t *testing.T) {
	simulateMount(t, "disk")
	r := newReplica(t, build(t, "disk/old", "old"))
	r.Delete = true
	next := build(t, "a", "1", "disk/d/b", "333", "disk/twin", "1")
	target := r.prepare(next)
	growth := func(device uint64) int64 { return target.plan.peakGrowth(device, target.tree.volumes, target.hints) }
	if inner, top := growth(0), growth(1); inner != 4 || top != 1 {
		t.Errorf("the disk needs %d bytes, and the top %d", inner, top)
	}
	supply(t, next, target)
	if staged, err := target.tree.list("disk/" + staging); len(staged) != 2 {
		t.Errorf("the disk has staged %q, %v", staged, err)
	}
	must(t, target.Close())
	if n := r.get(next); n != 0 {
		t.Errorf("%d staged files were fetched again", n)
	}
	wantTree(t, r.dir, dump(t, next))
}

func TestDeleteSparesMountThatVersionLacks(t *testing.T) {
	simulateMount(t, "disk")
	r := newReplica(t, build(t, "disk/old", "old"))
	must(t, os.WriteFile(r.dir+"/disk/mine", nil, 0o666))
	r.Delete = true
	wantInexact(t, r.finish(build(t)))
	wantTree(t, r.dir, dump(t, build(t, "disk/mine", "")))
	empty := build(t, "disk", "/")
	r.get(empty)
	wantTree(t, r.dir, dump(t, empty))
}

func TestSparedMountKeepsItsStaging(t *testing.T) {
	simulateMount(t, "disk")
	r := &replica{t, build(t, "disk/"+staging+"/file", "1", "disk/"+staging+"/dir", "/"), Options{Update: true, Delete: true}}
	before := dump(t, r.dir+"/disk")
	wantInexact(t, r.finish(build(t, "a", "2")))
	wantTree(t, r.dir+"/disk", before)
}

func TestEmptyFileBelowReadOnlyMountPoint(t *testing.T) {
	setUmask(t, 0o022)
	simulateMount(t, "disk")
	r := newReplica(t, build(t, "disk/d", "/"))
	r.Umask = 0o022
	must(t, os.Chmod(r.dir+"/disk", 0o555))
	defer os.Chmod(r.dir+"/disk", 0o755)
	r.get(build(t, "disk/d/empty", ""))
	r.wantModes(map[string]fs.FileMode{"disk/d/empty": 0o644})
}
