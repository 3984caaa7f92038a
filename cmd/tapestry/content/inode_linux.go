package content

import (
	"io/fs"
	"syscall"
)

// InodeOf returns the inode of a file, or zero if the system does not report it.
func InodeOf(info fs.FileInfo) Inode {
	if s, ok := info.Sys().(*syscall.Stat_t); ok {
		return Inode{Number: s.Ino, Changed: s.Ctim.Nano()}
	}
	return Inode{}
}
