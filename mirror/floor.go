package mirror

import (
	"github.com/tapestry-dolr/tapestry/internal/base/statfs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
)

// Floor is an amount of free space on a file system. If both fields are set, the smaller applies.
// The zero value is no floor.
type Floor struct {
	Percent float64 // of the file system's size
	Bytes   int64
}

// RecommendedFloor returns the floor that the daemon has by default.
func RecommendedFloor() Floor { return Floor{Percent: 20, Bytes: 10 << 30} }

func (f Floor) valid() bool { return 0 <= f.Percent && f.Percent <= 100 && f.Bytes >= 0 }

// of returns the floor in bytes for a file system of the given size.
func (f Floor) of(size int64) int64 {
	share := int64(float64(size) * f.Percent / 100)
	if f.Percent == 0 || (0 < f.Bytes && f.Bytes < share) {
		return f.Bytes
	}
	return share
}

// maxSpace stands for the space of a file system that reports none, or more than this.
const maxSpace = 1 << 60

// space measures the cache's file system.
func (m *Mirror) space() cache.Space {
	free, size, _ := statfs.Space(m.cfg.Folder)
	if size == 0 {
		return cache.Space{Free: maxSpace}
	}
	return cache.Space{Free: min(free, maxSpace), Floor: m.cfg.MinFree.of(min(size, maxSpace))}
}
