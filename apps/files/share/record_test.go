package share

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ipfs/go-datastore"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/apps/files/folder"
	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
)

// fill writes files whose contents are their names.
func (f *fileFixture) fill(names ...string) {
	for _, name := range names {
		f.must(os.MkdirAll(filepath.Dir(filepath.Join(f.dir, name)), 0o777))
		f.write(name, name, longAgo)
	}
}

// shareAll shares the directory, and returns its manifest.
func (f *fileFixture) shareAll(maxAnnounced int, exclude ...string) string {
	f.Helper()
	_, err := f.s.share(f.Context(), control.ShareRequest{Dir: f.dir, Exclude: exclude}, maxAnnounced)
	f.must(err)
	return f.storedManifest()
}

func (f *fileFixture) storedManifest() string {
	text, err := os.ReadFile(f.s.store.manifestPath(f.dir))
	f.must(err)
	return string(text)
}

func (f *fileFixture) wantHealth(state string, missing int) {
	f.Helper()
	all := slices.DeleteFunc(f.s.Objects(true), func(o control.Object) bool { return o.Folder != f.dir })
	if len(all) != 1 || all[0].State != state || all[0].Missing != missing {
		f.Fatalf("the folder is %+v; want %s, lacking %d", all, state, missing)
	}
}

// moveState restarts the service with its state in another directory.
func (f *fileFixture) moveState() {
	f.stop()
	f.s = nil
	moved := filepath.Join(f.TempDir(), "state")
	f.must(os.Rename(f.state, moved))
	f.state = moved
	f.restart()
}

func TestShareOfReleaseIsMigrated(t *testing.T) {
	f := newFileFixture(t)
	f.fill("a", "dir/cfg")
	manifest := f.shareAll(1, "cfg")
	// Release 0.3.0 stores the same, but a file instead of the record. The time does not depend on
	// clock ticks.
	f.must(os.WriteFile(f.s.store.manifestPath(f.dir)+dirSuffix, []byte(f.dir), 0o666))
	f.must(f.s.store.shares.Delete(t.Context(), shareKey(f.dir)))
	stored := f.s.index.At(f.s.store.manifestPath(f.dir))[0]
	f.must(f.s.store.write(t.Context(), listing{content.Restored(osFS{}, stored, time.Now().Add(time.Hour))}))
	for range 2 {
		f.moveState()
		f.s.sweep(t.Context())
		f.want(manifest, "a")
		f.wantHealth("served", 0)
	}
	f.want(f.shareAll(2), "a", "dir/cfg")
	f.shareAll(1, "cfg")
	f.shareAll(1)
	f.want(manifest, "a")
}

// A dyingStore fails all batches after the given number.
type dyingStore struct {
	datastore.Batching
	batches *int
}

func (s dyingStore) Batch(ctx context.Context) (datastore.Batch, error) {
	*s.batches--
	if *s.batches < 0 {
		return nil, errFull
	}
	return s.Batching.Batch(ctx)
}

// Whichever write is the last before a crash, one version is served with its hints, and the next
// request leaves nothing else behind.
func TestShareInterruptedAtEveryWrite(t *testing.T) {
	f := newFileFixture(t)
	for _, limit := range []int{0, maxAnnounced} {
		for writes, left := 0, -1; left < 0; writes++ {
			f.dir = t.TempDir()
			f.fill("common", "old", "cfg")
			f.shareAll(limit, "cfg")
			f.fill("new")
			left = writes
			f.s.store = newStore(dyingStore{f.s.cfg.Datastore, &left}, "main", f.state)
			if _, err := f.s.share(t.Context(), control.ShareRequest{Dir: f.dir, Exclude: []string{"old"}}, limit); left >= 0 {
				f.must(err)
			}
			f.restart()
			f.s.sweep(t.Context())
			g := guidOf(f.storedManifest())
			f.wantServed(true, "common", f.storedManifest())
			if len(f.s.notServed([]tapestry.GUID{g})) > 0 || f.s.hintsOf(g).Modes == nil {
				t.Fatalf("after %d writes, the folder is not published with hints", writes)
			}
			manifest := f.shareAll(limit, "old", "new")
			f.wantServed(false, "cfg", "old", "new")
			f.wantHealth("served", 0)
			_, err := f.s.Unpublish(t.Context(), control.UnpublishRequest{GUIDs: []tapestry.GUID{guidOf(manifest)}})
			f.must(err)
			f.want()
		}
	}
}

// A request must not undo an exclusion that was added while it read its files.
func TestOvertakenShareIsRepeated(t *testing.T) {
	f := newFileFixture(t)
	f.fill("a", "cfg")
	manifest := ""
	ctx := control.WithProgress(t.Context(), func(control.Progress) {
		if manifest == "" {
			manifest = f.shareAll(maxAnnounced, "cfg")
		}
	})
	_, err := f.s.Share(ctx, control.ShareRequest{Dir: f.dir})
	f.must(err)
	f.want(manifest, "a")
}

func TestFolderIsWithdrawnOnlyWhileGone(t *testing.T) {
	f := newFileFixture(t)
	f.fill("a", "b")
	f.write("empty", "", longAgo)
	manifest := f.shareAll(0)
	lose := func(name string) {
		f.must(os.Remove(filepath.Join(f.dir, name)))
		f.s.reconcile(t.Context(), []tapestry.GUID{guidOf(name)})
		f.s.probeShares(t.Context())
	}
	lose("a")
	f.wantHealth("incomplete", 1)
	f.want(manifest)
	lose("b")
	f.restart()
	f.wantHealth("gone", 2)
	f.want()
	f.fill("a", "b")
	f.s.probeShares(t.Context())
	f.wantHealth("served", 0)
	f.want(manifest)
}

func TestDamageThatKeepsSizeAndTime(t *testing.T) {
	for _, limit := range []int{0, maxAnnounced} {
		f := newFileFixture(t)
		f.fill("a", "b", "c")
		f.shareAll(limit)
		replace := func(name, data string) {
			f.write("next", data, longAgo)
			f.must(os.Rename(filepath.Join(f.dir, "next"), filepath.Join(f.dir, name)))
		}
		wantRefused := func(name string) {
			if _, err := f.s.index.OpenObject(t.Context(), guidOf(name)); err == nil {
				t.Fatalf("%s is damaged, but served", name)
			}
			f.wantHealth("incomplete", 1)
		}
		replace("a", "x")
		wantRefused("a")
		replace("a", "a")
		f.wantHealth("served", 0)

		// A bad sector does not change the inode either, so only a report reveals it.
		replace("b", "x")
		item, _ := f.s.index.Lookup(guidOf("b"), filepath.Join(f.dir, "b"))
		item.SetInode(content.Inode{})
		f.must(errors.Join(f.s.store.write(t.Context(), listing{item}), verify(t.Context(), item)))
		f.s.recheck(guidOf("b"))
		f.s.recheck(guidOf("c"))
		for _, g := range f.s.watch.reported.take(t.Context()) {
			f.must(f.s.recordDamage(t.Context(), f.s.findDamaged(g)))
		}
		wantRefused("b")
		f.restart()
		wantRefused("b")
	}
}

func TestUnmountedDiskIsRecognized(t *testing.T) {
	ostest.SkipOnWindows(t, "a table of mounts")
	f := &fileFixture{T: t, dir: t.TempDir()}
	f.fill("moved/a")
	const table = "r / ext4\nd /mnt ext4\nd /mnt/d/my\\040disk vfat\nd /mnt/d/moved xfs\nd /mnt/d/excluded xfs\nd /mnt/dd xfs\n"
	sh := &sharedFolder{
		Dir: f.dir, Resolved: "/mnt/d", Mounts: parseMounts(table, "/mnt/d"),
		files: []sharedFile{{path: filepath.Join(f.dir, "moved/a")}, {path: filepath.Join(f.dir, "my disk/b")}},
	}
	for point, refused := range map[string]bool{"/mnt": true, "/mnt/d/my disk": true, "/mnt/d/moved": false, "/mnt/d/excluded": false, "/mnt/dd": false} {
		next := sh.shareRecord
		next.Mounts = slices.DeleteFunc(slices.Clone(sh.Mounts), func(p string) bool { return p == point })
		if err := sh.checkMounted(next, &folder.Manifest{Entries: []folder.Entry{{Path: "moved/a"}}}); err != nil != refused {
			t.Errorf("without %s: %v", point, err)
		}
	}
}

func TestUnreadableFilesAreNamedOrSkipped(t *testing.T) {
	f := newFileFixture(t)
	f.fill("a/secret", "b/fine", "b/growing", "b/secret", "gone")
	q := control.ShareRequest{Dir: f.dir}
	d, err := f.s.listFolder(t.Context(), q, nil)
	f.must(err)
	f.must(f.s.hashFiles(t.Context(), faultyFS{}, d))
	err = d.encode(t.Context(), q)
	for _, name := range []string{`"a/secret"`, `"b/growing"`, `"b/secret"`, `"gone"`} {
		if !strings.Contains(fmt.Sprint(err), name) {
			t.Errorf("%s is not named in: %v", name, err)
		}
	}
	q.SkipUnreadable = true
	f.must(d.encode(t.Context(), q))
	want := f.shareAll(0, "secret", "growing")
	if string(d.manifest) != want || !slices.Equal(d.record.Current.Hints.Modes, f.s.hintsOf(guidOf(want)).Modes) {
		t.Errorf("got %q; want %q, with equal hints", d.manifest, want)
	}
}

func TestShareOvertakenByUnpublishKeepsItsOptions(t *testing.T) {
	f := newFileFixture(t)
	f.fill("a", "cfg")
	manifest := f.shareAll(maxAnnounced, "cfg")
	unpublish := sync.OnceFunc(func() {
		_, err := f.s.Unpublish(t.Context(), control.UnpublishRequest{GUIDs: []tapestry.GUID{guidOf(manifest)}})
		f.must(err)
	})
	ctx := control.WithProgress(t.Context(), func(control.Progress) { unpublish() })
	_, err := f.s.Share(ctx, control.ShareRequest{Dir: f.dir})
	f.must(err)
	f.want(manifest, "a")
}

func TestExclusionAfterManifestIsLost(t *testing.T) {
	f := newFileFixture(t)
	f.fill("a", "cfg")
	f.shareAll(maxAnnounced)
	f.must(os.Truncate(f.s.store.manifestPath(f.dir), 0))
	f.restart()
	f.want(f.shareAll(maxAnnounced, "cfg"), "a")
}

func TestFolderIsWithdrawnWithItsLastFile(t *testing.T) {
	f := newFileFixture(t)
	f.fill("a")
	f.shareAll(maxAnnounced)
	_, err := f.s.Unpublish(t.Context(), control.UnpublishRequest{GUIDs: []tapestry.GUID{guidOf("a")}})
	f.must(err)
	f.s.probeShares(t.Context())
	f.want()
}

func TestEmptiedDirectoryIsNoMountPoint(t *testing.T) {
	dir := t.TempDir()
	for age, refused := range map[time.Duration]bool{-time.Hour: false, time.Hour: true} {
		sh := &sharedFolder{
			Dir: dir, Shared: time.Now().Add(age),
			files: []sharedFile{{path: filepath.Join(dir, "sub/a")}},
		}
		if err := sh.checkMounted(sh.shareRecord, new(folder.Manifest)); err != nil != refused {
			t.Errorf("last changed %v before it was shared: %v", age, err)
		}
	}
}

// Release 0.11.0 has shared hidden files without asking. Such a folder opens whole, but needs a
// choice for its next version.
func TestShareWithSecretOpensWhole(t *testing.T) {
	f := newFileFixture(t)
	f.fill("a", ".env")
	_, err := f.s.Share(t.Context(), control.ShareRequest{Dir: f.dir, Include: []string{".env"}})
	f.must(err)
	manifest := f.storedManifest()
	record := f.s.shares.all()[0].shareRecord
	record.Include = nil
	f.must(f.s.store.writeShare(t.Context(), record))
	f.restart()
	if _, err := f.s.Share(t.Context(), control.ShareRequest{Dir: f.dir}); control.CodeOf(err) != control.BadRequest {
		t.Errorf("Share = %v, want a refusal", err)
	}
	f.want(manifest, "a", ".env")
	f.want(f.shareAll(maxAnnounced, ".env"), "a")
}
