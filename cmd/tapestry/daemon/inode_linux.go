package daemon

import (
	"io/fs"
	"syscall"
)

func inodeOf(info fs.FileInfo) inode {
	if s, ok := info.Sys().(*syscall.Stat_t); ok {
		return inode{s.Ino, s.Ctim.Nano()}
	}
	return inode{}
}
