package statfs

import (
	"cmp"
	"syscall"
)

// blockSize returns the unit of the block counts, in bytes. Bsize is the preferred size of a
// transfer, which is much larger on some FUSE and network file systems.
func blockSize(s *syscall.Statfs_t) float64 { return float64(cmp.Or(s.Frsize, s.Bsize)) }
