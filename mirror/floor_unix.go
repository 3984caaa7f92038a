//go:build linux || darwin || freebsd

package mirror

import "syscall"

// diskSpace returns the available and total bytes of a file system. Both are 0 if they are unknown.
func diskSpace(dir string) (free, size int64) {
	var s syscall.Statfs_t
	if syscall.Statfs(dir, &s) != nil {
		return 0, 0
	}
	bytes := func(blocks float64) int64 { return int64(min(max(blocks, 0)*float64(s.Bsize), maxSpace)) }
	return bytes(float64(s.Bavail)), bytes(float64(s.Blocks))
}
