//go:build unix

package folder

import (
	"io/fs"
	"os"
	"syscall"
)

const (
	hasExecutableBit = true
	nonblock         = syscall.O_NONBLOCK
	syncFlag         = syscall.O_RDONLY | nonblock
)

// An owner is the user and the group of a file.
type owner struct{ user, group int }

func ownerOf(info fs.FileInfo) owner {
	st := info.Sys().(*syscall.Stat_t)
	return owner{int(st.Uid), int(st.Gid)}
}

// isUser reports whether o is the user of this process.
func (o owner) isUser() bool { return o.user == syscall.Geteuid() }

// passGroupTo tries to give f the group of o, unless another user has chosen it. It reports whether
// f has that group.
func (o owner) passGroupTo(f *os.File) bool {
	if info, err := f.Stat(); err == nil && ownerOf(info).group == o.group {
		return true
	}
	return o.isUser() && f.Chown(-1, o.group) == nil
}

// hardLinked reports whether a file has other names, which may be outside the target.
func hardLinked(info fs.FileInfo) bool {
	st, ok := info.Sys().(*syscall.Stat_t)
	return ok && st.Nlink > 1
}

// representable reports whether the system can store a valid path without reinterpreting it.
func representable(string) bool { return true }
