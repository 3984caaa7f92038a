//go:build unix

package filestat

import (
	"io/fs"
	"syscall"
)

// Exact is whether the system reports change times.
const Exact = true

// VersionOf returns the version of the file that info describes.
func VersionOf(info fs.FileInfo) Version {
	s, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return Version{}
	}
	return Version{Number: fileNumber(info), Changed: changeTime(s)}
}
