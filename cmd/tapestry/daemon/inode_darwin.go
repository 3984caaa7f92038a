package daemon

import (
	"io/fs"
	"syscall"
)

func inodeOf(info fs.FileInfo) inode {
	if s, ok := info.Sys().(*syscall.Stat_t); ok {
		return inode{s.Ino, s.Ctimespec.Nano()}
	}
	return inode{}
}
