//go:build linux || darwin || freebsd

package statfs

import "syscall"

func space(dir string) (free, size int64, ok bool) {
	var s syscall.Statfs_t
	if syscall.Statfs(dir, &s) != nil || s.Blocks == 0 { // Many FUSE file systems report no blocks.
		return 0, 0, false
	}
	bytes := func(blocks float64) int64 { return int64(min(max(blocks, 0)*blockSize(&s), Max)) }
	return bytes(float64(s.Bavail)), bytes(float64(s.Blocks)), true
}
