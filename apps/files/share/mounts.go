package share

import (
	"context"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ipfs/go-datastore"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/apps/files/filestat"
)

// A desktop deletes the mount point of a disk that is unplugged. The disk then looks like a deleted
// directory, so the store remembers which directories have been mount points.

func dirKey(dir string) datastore.Key {
	return datastore.NewKey(tapestry.GUIDFromBytes([]byte(dir)).String())
}

// A mountTable tells one request which directories are mount points.
type mountTable struct {
	listed    map[string]bool   // empty if the system does not list its mounts
	unmounted map[string]uint32 // the results of Service.unmountedAbove, by directory
}

func newMountTable(text string) *mountTable {
	t := &mountTable{map[string]bool{}, map[string]uint32{}}
	for _, point := range parseMounts(text, "/") {
		t.listed[point] = true
	}
	return t
}

func (t *mountTable) isMountPoint(dir string) bool {
	resolved, err := filepath.EvalSymlinks(dir)
	if err != nil || len(t.listed) > 0 {
		return t.listed[resolved]
	}
	return filestat.Device(resolved) != filestat.Device(filepath.Dir(resolved))
}

// unmountedAbove returns a set of the directories above name that have been mount points, but are
// none now. Bit n stands for the directory with n separators. Bit 0 is always set, so that the
// records of release 0.10.0 can be told apart. It records the present mount points.
func (s *Service) unmountedAbove(ctx context.Context, t *mountTable, name string) uint32 {
	dir := filepath.Dir(name)
	if dir == filepath.Dir(dir) {
		return 1
	}
	if t.unmounted[dir] == 0 {
		set := s.unmountedAbove(ctx, t, dir)
		if t.isMountPoint(dir) {
			s.saveMount(ctx, dir)
		} else if wasMounted, err := s.store.mounts.Has(ctx, dirKey(dir)); wasMounted || err != nil {
			set |= 1 << min(strings.Count(dir, string(filepath.Separator)), 31)
		}
		t.unmounted[dir] = set
	}
	return t.unmounted[dir]
}

// noteMounts records the mount points above files that have been hashed, and notes in each file the
// former mount points above it: it is not on their disks. Disks come and go during hashing, and an
// access may mount one, so the file must exist between two tables that both lack the disk.
func (s *Service) noteMounts(ctx context.Context, readTable func() string, items []content.Item) *mountTable {
	t := newMountTable(readTable())
	for i, item := range items {
		items[i].Unmounted = s.unmountedAbove(ctx, t, item.Name)
		if items[i].Unmounted > 1 && isAbsent(item.Name) {
			items[i].Unmounted = 1
		}
	}
	if slices.ContainsFunc(items, func(i content.Item) bool { return i.Unmounted > 1 }) {
		t = newMountTable(readTable())
		for i, item := range items {
			items[i].Unmounted &= s.unmountedAbove(ctx, t, item.Name)
		}
	}
	return t
}

// noteMountsOf records the mount points above stored files, which releases up to 0.9.0 have not
// done. It does not touch their disks, which may hang.
func (s *Service) noteMountsOf(ctx context.Context, table string) {
	for _, point := range parseMounts(table, "/") {
		if s.index.HasBelow(point) {
			s.saveMount(ctx, point)
		}
	}
}

func (s *Service) saveMount(ctx context.Context, point string) {
	if known, _ := s.store.mounts.Has(ctx, dirKey(point)); !known { // Put reports an error.
		if err := s.store.mounts.Put(ctx, dirKey(point), nil); err != nil {
			s.cfg.Log.Warn("could not record the mount points of published files", "error", err)
		}
	}
}

// isUnplugged reports whether a disk above a file has been unmounted since the file was published.
// If the system does not list its mounts, release 0.10.0 has recorded none, so any absent directory
// above its files may have been one.
func (s *Service) isUnplugged(ctx context.Context, t *mountTable, f sharedFile) bool {
	item, _ := s.index.Lookup(f.guid, f.path)
	if item.Unmounted == 0 && len(t.listed) == 0 && isAbsent(filepath.Dir(f.path)) {
		return true
	}
	return s.unmountedAbove(ctx, t, f.path)&^item.Unmounted > 1
}
