//go:build unix

package download

import (
	"os"
	"syscall"
)

// ownsOnlyLink reports whether f belongs to this user and has one hard link.
func ownsOnlyLink(f *os.File) bool {
	var s syscall.Stat_t
	return syscall.Fstat(int(f.Fd()), &s) == nil && int(s.Uid) == os.Geteuid() && s.Nlink == 1
}
