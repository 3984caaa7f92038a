package share

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
)

var longAgo = time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)

func TestPublishWithdrawsOldVersions(t *testing.T) {
	f := newFileFixture(t)
	for name, data := range map[string]string{"doc": "v1", "del": "x", "a": "twin", "b": "twin", "c": "c", "d": "d"} {
		f.write(name, data, longAgo)
	}
	f.publish()
	f.must(os.Remove(filepath.Join(f.dir, "del")))
	for i, version := range []string{"v2", "v3", "v1", "v4"} {
		for name, data := range map[string]string{"doc": version, "a": "other", "c": "d", "d": "c"} {
			f.write(name, data, longAgo.Add(time.Duration(i+1)*time.Second))
		}
		f.publish()
		f.want(version, "other", "twin", "c", "d")
	}
	if n := len(listing(f.s.index.Items()).named(filepath.Join(f.dir, "doc"))); n > 1 {
		t.Errorf("%d versions are indexed", n)
	}
	f.restart()
	f.s.sweep(t.Context())
	f.want("v4", "other", "twin", "c", "d")
	if n := len(f.s.index.Items()); n != 5 {
		t.Errorf("%d files are indexed after a restart; want 5", n)
	}
}

func TestPublishKeepsFilesOfUnmountedDisk(t *testing.T) {
	f := newFileFixture(t)
	disk, away := filepath.Join(f.dir, "disk"), filepath.Join(t.TempDir(), "disk")
	f.must(os.MkdirAll(filepath.Join(disk, "sub"), 0o777))
	f.write("a", "a", longAgo)
	f.write("disk/sub/b", "b", longAgo)
	f.publish()
	f.must(os.Rename(disk, away))
	f.must(os.Mkdir(disk, 0o777))
	f.publish()
	f.want("a")
	f.must(os.Remove(disk))
	f.must(os.Rename(away, disk))
	f.s.sweep(t.Context())
	f.want("a", "b")
}

func fixedTable(text string) func() string { return func() string { return text } }

// forgetMounts turns the records of files into those of release 0.10.0.
func (f *fileFixture) forgetMounts() {
	items := f.s.Items()
	for i := range items {
		items[i].Unmounted = 0
	}
	f.must(f.s.store.write(f.Context(), items))
}

// The mount point disappears with its disk, unlike the files of a deleted directory.
func TestPublishKeepsFilesOfUnpluggedDisk(t *testing.T) {
	const root = "/dev/a / ext4 rw 0 0\n"
	for _, listsMounts := range []bool{runtime.GOOS != "windows", false} {
		f := newFileFixture(t)
		disk, away := filepath.Join(f.dir, "disk"), filepath.Join(t.TempDir(), "disk")
		f.must(os.MkdirAll(filepath.Join(disk, "sub"), 0o777))
		f.must(os.Mkdir(filepath.Join(f.dir, "old"), 0o777))
		for _, name := range []string{"a", "disk/sub/b", "old/c"} {
			f.write(name, filepath.Base(name), longAgo)
		}
		publish := func(table string) {
			if !listsMounts {
				table = ""
				defer f.forgetMounts()
			}
			_, err := f.s.publishPaths(t.Context(), control.PublishRequest{Paths: []string{f.dir}}, fixedTable(table))
			f.must(err)
		}
		point, err := filepath.EvalSymlinks(disk)
		f.must(err)
		publish(root + "/dev/b " + strings.ReplaceAll(point, " ", `\040`) + " vfat rw 0 0\n")
		f.must(os.Rename(disk, away))
		f.must(os.RemoveAll(filepath.Join(f.dir, "old")))
		f.restart()
		publish(root)
		f.want("a")
		f.must(os.Rename(away, disk))
		f.s.sweep(t.Context())
		f.want("a", "b")
		if missing := f.s.Conditions(); (missing == nil) != listsMounts {
			t.Errorf("the system lists mounts: %t; conditions: %v", listsMounts, missing)
		}
	}
}

// The files were published by a release that recorded no mounts, and the mount point has a marker.
func TestPublishKeepsFilesBelowMarkedMountPoint(t *testing.T) {
	ostest.SkipOnWindows(t, "a table of mounts")
	const root = "/dev/a / ext4 rw 0 0\n"
	f := newFileFixture(t)
	dir, err := filepath.EvalSymlinks(f.dir)
	f.must(err)
	disk, away := filepath.Join(dir, "disk"), filepath.Join(t.TempDir(), "disk")
	publish := func() {
		_, err := f.s.publishPaths(t.Context(), control.PublishRequest{Paths: []string{dir}}, fixedTable(root))
		f.must(err)
	}
	f.must(os.Mkdir(disk, 0o777))
	f.write("disk/b", "b", longAgo)
	publish()
	f.s.noteMountsOf(t.Context(), root+"/dev/b "+strings.ReplaceAll(disk, " ", `\040`)+" vfat rw 0 0\n")
	f.must(errors.Join(os.Rename(disk, away), os.Mkdir(disk, 0o777)))
	f.write("disk/not-mounted", "marker", longAgo)
	publish()
	f.must(errors.Join(os.RemoveAll(disk), os.Rename(away, disk)))
	f.s.sweep(t.Context())
	f.want("b")
}

// A disk's files are copied to the main disk, under the same path. Only "left" stays behind.
func TestPublishForgetsDeletedFilesBelowFormerMountPoint(t *testing.T) {
	ostest.SkipOnWindows(t, "a table of mounts")
	const root = "/dev/a / ext4 rw 0 0\n"
	f := newFileFixture(t)
	point, err := filepath.EvalSymlinks(f.dir)
	f.must(err)
	mounted := root + "/dev/b " + strings.ReplaceAll(point, " ", `\040`) + " vfat rw 0 0\n"
	for _, step := range []struct{ table, write, remove, want string }{
		{mounted, "kept left moved", "", "kept left moved"},
		{root, "new", "left", "kept left moved new"},
		{root, "", "moved new", "kept left"},
		{mounted, "left moved", "", "kept left moved"},
		{root, "", "left moved", "kept left moved"},
	} {
		for name := range strings.FieldsSeq(step.write) {
			f.write(name, name, longAgo)
		}
		for name := range strings.FieldsSeq(step.remove) {
			f.must(os.Remove(filepath.Join(f.dir, name)))
		}
		_, err := f.s.publishPaths(t.Context(), control.PublishRequest{Paths: []string{f.dir}}, fixedTable(step.table))
		f.must(err)
		f.restart()
		var names []string
		for _, item := range f.s.Items() {
			names = append(names, filepath.Base(item.Name))
		}
		if got := strings.Join(names, " "); got != step.want {
			t.Fatalf("%+v: %s", step, got)
		}
	}
}

// The table lacks the disk although the file was read from it.
func TestPublishKeepsFilesOfDiskThatChangesMeanwhile(t *testing.T) {
	ostest.SkipOnWindows(t, "a table of mounts")
	const root = "/dev/a / ext4 rw 0 0\n"
	for _, isAutomounted := range []bool{false, true} {
		f := newFileFixture(t)
		dir, err := filepath.EvalSymlinks(f.dir)
		f.must(err)
		disk := filepath.Join(dir, "disk")
		mounted := root + "/dev/b " + strings.ReplaceAll(disk, " ", `\040`) + " vfat rw 0 0\n"
		publish := func(readTable func() string) {
			_, err := f.s.publishPaths(t.Context(), control.PublishRequest{Paths: []string{dir}}, readTable)
			f.must(err)
		}
		f.must(os.Mkdir(disk, 0o777))
		f.write("a", "a", longAgo)
		f.write("disk/b", "b", longAgo)
		publish(fixedTable(mounted))
		next := root
		publish(func() string {
			table := next
			if isAutomounted {
				next = mounted
			} else {
				f.must(os.RemoveAll(disk))
			}
			return table
		})
		f.must(os.RemoveAll(disk))
		publish(fixedTable(root))
		if got := f.s.Items(); len(got) != 2 {
			t.Errorf("automounted %v: %v, want both files", isAutomounted, got)
		}
	}
}

func TestPublishForgetsDeletedDirectoryWithoutMountTable(t *testing.T) {
	f := newFileFixture(t)
	f.must(os.Mkdir(filepath.Join(f.dir, "old"), 0o777))
	f.write("a", "a", longAgo)
	f.write("old/b", "b", longAgo)
	for _, want := range []int{2, 1} {
		_, err := f.s.publishPaths(t.Context(), control.PublishRequest{Paths: []string{f.dir}}, fixedTable(""))
		f.must(errors.Join(err, os.RemoveAll(filepath.Join(f.dir, "old"))))
		if got := f.s.Items(); len(got) != want {
			t.Errorf("%v, want %d files", got, want)
		}
	}
	if runtime.GOOS == "linux" && !newMountTable("").isMountPoint("/proc") {
		t.Error("a mount point is not recognized by its device")
	}
}

func TestSelectListsPathsWithTheirCopies(t *testing.T) {
	f := newFileFixture(t)
	for name, data := range map[string]string{"a": "twin", "ab": "other", "b": "twin", "c": "c"} {
		f.write(name, data, longAgo)
	}
	f.publish()
	for want, q := range map[string]control.FileSelection{
		"":    {},
		"abc": {Paths: [][]byte{[]byte(filepath.Join(f.dir, "a"))}, GUIDs: []tapestry.GUID{guidOf("c"), guidOf("twin")}},
	} {
		got := ""
		for _, o := range f.s.Select(q) {
			got += filepath.Base(o.Path)
		}
		if got != want {
			t.Errorf("selected %q, want %q", got, want)
		}
	}
}

func TestSweep(t *testing.T) {
	f := newFileFixture(t)
	for name, data := range map[string]string{"touched": "t", "edited": "v1", "a": "twin", "b": "twin"} {
		f.write(name, data, longAgo)
	}
	f.publish()
	f.write("touched", "t", time.Now())
	f.write("edited", "v2", longAgo.Add(time.Second))
	f.must(os.Remove(filepath.Join(f.dir, "b")))
	f.s.sweep(t.Context())
	f.want("t", "twin")
	f.write("edited", "v1", longAgo.Add(time.Hour))
	f.s.sweep(t.Context())
	f.want("t", "twin", "v1")
}

func TestUnmountedDiskComesBack(t *testing.T) {
	f := newFileFixture(t)
	f.write("a", "a", longAgo)
	f.write("b", "b", longAgo)
	f.publish()
	away := filepath.Join(t.TempDir(), "away")
	f.must(os.Rename(f.dir, away))
	f.s.sweep(t.Context())
	f.want()
	r, err := f.s.Unpublish(t.Context(), control.UnpublishRequest{GUIDs: []tapestry.GUID{guidOf("b")}})
	if err != nil || len(r.GUIDs) != 1 {
		t.Fatalf("unpublishing a suspended object: %+v, %v", r, err)
	}
	f.write("../other", "other", longAgo) // with a published file, a start deletes unused records
	_, err = f.s.Publish(t.Context(), control.PublishRequest{Paths: []string{filepath.Join(f.dir, "../other")}})
	f.must(err)
	f.restart()
	f.restart()
	f.want("other")
	f.must(os.Rename(away, f.dir))
	f.s.sweep(t.Context())
	f.want("a", "other")
	if marks, err := f.s.store.readMarks(t.Context()); err != nil || len(marks) != 0 {
		t.Errorf("marks %v, %v", marks, err)
	}
}

// A check that waits for the lock must not withdraw an object that was published in the meantime.
func TestStaleCheckIsRepeated(t *testing.T) {
	f := newFileFixture(t)
	f.write("a", "a", longAgo)
	f.publish()
	f.must(os.Remove(filepath.Join(f.dir, "a")))
	f.must(f.s.lockFiles(t.Context()))
	first := true
	f.s.sweep(observedContext{context.Background(), func() {
		if first {
			first = false
			f.s.unlockFiles()
			f.write("a", "a", longAgo)
			f.publish()
		}
	}})
	f.want("a")
}

func TestFailedRequestSchedulesCheck(t *testing.T) {
	f := newFileFixture(t)
	f.write("a", "a", longAgo)
	f.publish()
	f.write("a", "b", longAgo.Add(time.Second))
	g := guidOf("a")
	var suspects []tapestry.GUID
	s := watchedServer{&content.Server{Shelf: &f.s.index}, func(g tapestry.GUID) { suspects = append(suspects, g) }}
	for _, to := range []tapestry.GUID{g, {}} {
		s.Deliver(t.Context(), tapestry.Message{GUID: to, Payload: append([]byte("get"), g[:]...)})
	}
	if !slices.Equal(suspects, []tapestry.GUID{g, g}) {
		t.Errorf("suspects %v", suspects)
	}
}

// The test detects hashing by changing the content behind an unchanged size and time.
func TestUnchangedFilesAreNotHashed(t *testing.T) {
	f := newFileFixture(t)
	unsettled := time.Now().Add(24 * time.Hour)
	f.write("old", "old1", longAgo)
	f.write("new", "new1", unsettled)
	f.publish()
	cached := func(name string) bool {
		_, ok := hashCache{f.s.index.Items()}.lookup(osFS{}, filepath.Join(f.dir, name))
		return ok
	}
	for range 2 {
		if !cached("old") || cached("new") {
			t.Errorf("cached: the settled file %v, the unsettled one %v", cached("old"), cached("new"))
		}
		f.restart()
	}
	// Another file with the same size and time takes its place. Wine cannot replace the old one
	// while warnUnservable has it open, but can move it.
	f.write("next", "old2", longAgo)
	f.must(os.Rename(filepath.Join(f.dir, "old"), filepath.Join(t.TempDir(), "old")))
	f.must(os.Rename(filepath.Join(f.dir, "next"), filepath.Join(f.dir, "old")))
	f.write("new", "new2", unsettled)
	f.publish()
	f.want("old2", "new2")
}

func TestUnchangedFilesAreNotRecordedAgain(t *testing.T) {
	f := newFileFixture(t)
	for _, name := range []string{"same", "touched", "withdrawn"} {
		f.write(name, name, longAgo)
	}
	f.publish()
	f.must(f.s.node.UnpublishObject(f.Context(), guidOf("withdrawn"), content.App))
	f.write("touched", "touched", longAgo.Add(time.Hour))
	f.write("added", "added", longAgo)
	request := control.PublishRequest{Paths: []string{f.dir}}
	wantUnrecorded := func(want ...string) {
		t.Helper()
		found, err := f.s.collect(f.Context(), osFS{}, request, hashCache{f.s.index.Items()})
		f.must(err)
		f.s.noteMounts(f.Context(), readMountTable, found.items)
		var got []string
		for _, item := range f.s.unrecorded(found.items) {
			got = append(got, filepath.Base(item.Name))
		}
		if !slices.Equal(got, want) {
			t.Errorf("unrecorded: %q, want %q", got, want)
		}
	}
	wantUnrecorded("added", "touched")
	if reply, err := f.s.Publish(f.Context(), request); err != nil || len(reply.Placed) != 4 {
		t.Errorf("%+v, %v", reply, err)
	}
	f.restart()
	f.want("added", "same", "touched", "withdrawn")
	f.wantServed(true, "added", "same", "touched", "withdrawn")
	wantUnrecorded()
}

// A file that was found to differ must not pass as intact after its record is rewritten.
func TestChangedTwinStaysChanged(t *testing.T) {
	f := newFileFixture(t)
	f.write("a", "v1", longAgo)
	f.write("b", "v1", longAgo)
	f.publish()
	f.write("a", "v2", longAgo.Add(time.Second))
	f.write("b", "v3", longAgo.Add(time.Second))
	f.s.sweep(t.Context())
	_, err := f.s.Publish(t.Context(), control.PublishRequest{Paths: []string{filepath.Join(f.dir, "a")}})
	f.must(err)
	f.restart()
	f.s.sweep(t.Context())
	f.want("v2")
}

func TestIsSettled(t *testing.T) {
	for _, c := range []struct {
		fraction, age time.Duration
		want          bool
	}{{1, 10 * time.Millisecond, false}, {1, time.Second, true}, {0, 2 * time.Second, false}, {0, 3 * time.Second, true}, {1, -time.Hour, false}} {
		if at := longAgo.Add(c.fraction); isSettled(at, at.Add(c.age)) != c.want {
			t.Errorf("%+v", c)
		}
	}
}

func TestCollectNamedLinks(t *testing.T) {
	ostest.SkipOnWindows(t, "symbolic links without a privilege")
	item, links := hashed(t, "a"), t.TempDir()
	link := filepath.Join(links, "link")
	if err := os.Symlink(filepath.Dir(item.Name), link); err != nil {
		t.Fatal(err)
	}
	items, failed, err := collect(t.Context(), osFS{}, []string{link, links, t.TempDir()})
	if err != nil || len(items) != 1 || items[0].Name != filepath.Join(link, "a") {
		t.Errorf("collected %v, %v", items, err)
	}
	if len(failed) != 1 || failed[0].Path != links || !strings.Contains(failed[0].Reason, "nothing to publish") {
		t.Errorf("failed: %v", failed)
	}
}

func TestUnpublishKeepsUnreadableDuplicate(t *testing.T) {
	f := newFileFixture(t)
	f.write("a", "twin", longAgo)
	f.write("b", "twin", longAgo)
	f.publish()
	a, b, away := filepath.Join(f.dir, "a"), filepath.Join(f.dir, "b"), filepath.Join(f.dir, "away")
	f.must(os.Rename(b, away))
	reply, err := f.s.Unpublish(t.Context(), control.UnpublishRequest{Files: []control.Object{{GUID: guidOf("twin"), Path: a}}})
	if err != nil || len(reply.GUIDs) != 1 {
		t.Fatalf("%+v, %v", reply, err)
	}
	f.restart()
	f.s.sweep(t.Context())
	f.want()
	f.must(os.Rename(away, b))
	f.s.sweep(t.Context())
	f.want("twin")
	if items := f.s.index.Items(); len(items) != 1 || items[0].Name != b {
		t.Errorf("indexed: %v", items)
	}
}
