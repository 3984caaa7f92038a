//go:build linux || darwin || freebsd

package space

import (
	"io/fs"
	"syscall"
)

func available(dir string) int64 {
	var s syscall.Statfs_t
	if syscall.Statfs(dir, &s) != nil || s.Blocks == 0 { // Many FUSE file systems report no blocks.
		return unknown
	}
	return int64(min(max(float64(s.Bavail), 0)*float64(s.Bsize), unknown))
}

// Allocated returns the bytes that a file occupies, which may be sparse.
func Allocated(info fs.FileInfo) int64 {
	if s, ok := info.Sys().(*syscall.Stat_t); ok {
		return s.Blocks * 512
	}
	return info.Size()
}
