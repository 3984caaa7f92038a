//go:build unix

package folder

import (
	"io/fs"
	"syscall"
)

const (
	hasExecutableBit = true
	nonblock         = syscall.O_NONBLOCK
	syncFlag         = syscall.O_RDONLY | nonblock
)

// ownedByUser reports whether a file belongs to the user of this process.
func ownedByUser(info fs.FileInfo) bool {
	st, ok := info.Sys().(*syscall.Stat_t)
	return ok && int(st.Uid) == syscall.Geteuid()
}

// hardLinked reports whether a file has other names, which may be outside the target.
func hardLinked(info fs.FileInfo) bool {
	st, ok := info.Sys().(*syscall.Stat_t)
	return ok && st.Nlink > 1
}

// representable reports whether the system can store a valid path without reinterpreting it.
func representable(string) bool { return true }
