//go:build unix

package filestat

import (
	"io/fs"
	"syscall"
)

// fileNumber returns the inode number, or 0.
func fileNumber(info fs.FileInfo) uint64 {
	if s, ok := info.Sys().(*syscall.Stat_t); ok {
		return s.Ino
	}
	return 0
}
