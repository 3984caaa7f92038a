package share

import (
	"context"
	"path/filepath"

	"github.com/ipfs/go-datastore"

	"github.com/tapestry-dolr/tapestry"
)

// A desktop deletes the mount point of a disk that is unplugged. The disk then looks like a deleted
// directory, so the store remembers which directories have been mount points.

func mountKey(dir string) datastore.Key {
	return datastore.NewKey(tapestry.GUIDFromBytes([]byte(dir)).String())
}

// noteMounts records the mount points above and in the published paths.
func (s *Service) noteMounts(ctx context.Context, table string, paths []string) error {
	points := map[string]bool{}
	for _, path := range paths {
		resolved, err := filepath.EvalSymlinks(path)
		if err != nil { // Nothing is published from it.
			continue
		}
		for _, point := range parseMounts(table, resolved) {
			if isWithin(point, resolved) {
				point = filepath.Join(path, point[len(resolved):])
			}
			points[point] = true
		}
	}
	return commit(ctx, s.store.mounts, func(b datastore.Batch) error {
		for point := range points { // unordered: the keys are independent
			if err := b.Put(ctx, mountKey(point), nil); err != nil {
				return err
			}
		}
		return nil
	})
}

// isUnplugged reports whether a directory above a file is absent, and has been a mount point. On a
// system that does not list its mounts, any directory may have been one.
func (s *Service) isUnplugged(ctx context.Context, name string, listsMounts bool) bool {
	for dir := filepath.Dir(name); isAbsent(dir) && dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		wasMounted, err := s.store.mounts.Has(ctx, mountKey(dir))
		if wasMounted || err != nil || !listsMounts {
			return true
		}
	}
	return false
}
