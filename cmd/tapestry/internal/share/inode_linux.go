package share

import (
	"io/fs"
	"syscall"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/content"
)

func inodeOf(info fs.FileInfo) content.Inode {
	if s, ok := info.Sys().(*syscall.Stat_t); ok {
		return content.Inode{Number: s.Ino, Changed: s.Ctim.Nano()}
	}
	return content.Inode{}
}
