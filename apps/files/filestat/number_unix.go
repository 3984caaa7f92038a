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

// Device returns the number of the device that holds a file, or 0.
func Device(name string) uint64 {
	var s syscall.Stat_t
	_ = syscall.Stat(name, &s) // An error leaves it zero.
	return uint64(s.Dev)
}
