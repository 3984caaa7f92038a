//go:build linux || darwin || freebsd

package space

import (
	"io/fs"
	"syscall"
)

// Allocated returns the bytes that a file occupies, which may be sparse.
func Allocated(info fs.FileInfo) int64 {
	if s, ok := info.Sys().(*syscall.Stat_t); ok {
		return s.Blocks * 512
	}
	return info.Size()
}
