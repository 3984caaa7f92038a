package share

import (
	"context"
	"path/filepath"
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
	found     map[string]bool   // the mount points among those directories
}

func newMountTable(text string) *mountTable {
	t := &mountTable{map[string]bool{}, map[string]uint32{}, map[string]bool{}}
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
// records of release 0.10.0 can be told apart.
func (s *Service) unmountedAbove(ctx context.Context, t *mountTable, name string) uint32 {
	dir := filepath.Dir(name)
	if dir == filepath.Dir(dir) {
		return 1
	}
	if t.unmounted[dir] == 0 {
		set := s.unmountedAbove(ctx, t, dir)
		if t.isMountPoint(dir) {
			t.found[dir] = true
		} else if wasMounted, err := s.store.mounts.Has(ctx, dirKey(dir)); wasMounted || err != nil {
			set |= 1 << min(strings.Count(dir, string(filepath.Separator)), 31)
		}
		t.unmounted[dir] = set
	}
	return t.unmounted[dir]
}

// noteMounts records the mount points above files that exist, and notes in each file the former
// mount points above it: it is not on their disks.
func (s *Service) noteMounts(ctx context.Context, t *mountTable, items []content.Item) error {
	for i := range items {
		items[i].Unmounted = s.unmountedAbove(ctx, t, items[i].Name)
	}
	return s.saveMounts(ctx, t.found)
}

// noteMountsOf records the mount points above stored files, which releases up to 0.9.0 have not
// done. It does not touch their disks, which may hang.
func (s *Service) noteMountsOf(ctx context.Context, table string) error {
	points := map[string]bool{}
	for _, point := range parseMounts(table, "/") {
		if known, _ := s.store.mounts.Has(ctx, dirKey(point)); !known && s.index.HasBelow(point) { // saveMounts reports an error.
			points[point] = true
		}
	}
	return s.saveMounts(ctx, points)
}

func (s *Service) saveMounts(ctx context.Context, points map[string]bool) error {
	if len(points) == 0 {
		return nil
	}
	return commit(ctx, s.store.mounts, func(b datastore.Batch) error {
		for point := range points { // unordered: the keys are independent
			if err := b.Put(ctx, dirKey(point), nil); err != nil {
				return err
			}
		}
		return nil
	})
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
