package filestat

import (
	"io/fs"
	"syscall"
)

func creationTime(info fs.FileInfo) uint64 {
	s, ok := info.Sys().(*syscall.Win32FileAttributeData)
	if !ok {
		return 0
	}
	return uint64(s.CreationTime.Nanoseconds())
}
