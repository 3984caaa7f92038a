package share

import (
	"context"
	"path/filepath"
	"slices"

	"github.com/ipfs/go-datastore"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/internal/base/localpath"
)

// A desktop deletes the mount point of a disk that is unplugged. The disk then looks like a deleted
// directory, so the store remembers which directories have been mount points.

func dirKey(dir string) datastore.Key {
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
			if localpath.Within(point, resolved) {
				point = filepath.Join(path, point[len(resolved):])
			}
			points[point] = true
		}
	}
	return s.saveMounts(ctx, points)
}

// noteMountsOf records the mount points above stored files, which releases up to 0.9.0 have not
// done. It does not touch their disks, which may hang.
func (s *Service) noteMountsOf(ctx context.Context, table string, items []content.Item) error {
	mounted, dirs, points := parseMounts(table, "/"), map[string]bool{}, map[string]bool{}
	for _, item := range items {
		for dir := filepath.Dir(item.Name); !dirs[dir]; dir = filepath.Dir(dir) {
			dirs[dir] = true
		}
	}
	for _, point := range mounted {
		if known, _ := s.store.mounts.Has(ctx, dirKey(point)); dirs[point] && !known { // saveMounts reports an error.
			points[point] = true
		}
	}
	if len(points) == 0 {
		return nil
	}
	return s.saveMounts(ctx, points)
}

func (s *Service) saveMounts(ctx context.Context, points map[string]bool) error {
	return commit(ctx, s.store.mounts, func(b datastore.Batch) error {
		for point := range points { // unordered: the keys are independent
			if err := b.Put(ctx, dirKey(point), nil); err != nil {
				return err
			}
		}
		return nil
	})
}

// isUnplugged reports whether a directory above a file has been a mount point, and is none in the
// table. On a system that does not list its mounts, any absent directory may have been one.
func (s *Service) isUnplugged(ctx context.Context, name, table string) bool {
	if table == "" {
		return isAbsent(filepath.Dir(name))
	}
	for dir := filepath.Dir(name); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if wasMounted, err := s.store.mounts.Has(ctx, dirKey(dir)); !wasMounted && err == nil {
			continue
		}
		resolved, err := filepath.EvalSymlinks(dir)
		if err != nil || !slices.Contains(parseMounts(table, resolved), resolved) {
			return true
		}
	}
	return false
}
