//go:build unix

package folder

import (
	"errors"
	"io/fs"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

const (
	hasExecutableBit = true
	nonblock         = syscall.O_NONBLOCK
	syncFlag         = syscall.O_RDONLY | nonblock
	errLinkDenied    = syscall.EPERM
	errOtherDevice   = syscall.EXDEV
)

// isFull reports whether err means that a file system is full or over quota.
func isFull(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

// An owner is the user and the group of a file.
type owner struct{ user, group int }

func ownerOf(info fs.FileInfo) owner {
	st := info.Sys().(*syscall.Stat_t)
	return owner{int(st.Uid), int(st.Gid)}
}

// isUser reports whether o is the user of this process.
func (o owner) isUser() bool { return o.user == syscall.Geteuid() }

func (o owner) hasGroupOf(other owner) bool { return o.group == other.group }

// checkWriteAccess returns an error if this process may not write to dir.
func checkWriteAccess(dir string) error {
	return unix.Faccessat(unix.AT_FDCWD, dir, unix.W_OK, unix.AT_EACCESS)
}

// renameDir renames a directory within parent. [os.Root.Rename] would refuse another spelling on
// FUSE, where that has an inode number of its own.
func renameDir(parent *os.Root, from, to string) error {
	dir, err := parent.Open(".")
	if err != nil {
		return err
	}
	defer dir.Close()
	return unix.Renameat(int(dir.Fd()), from, int(dir.Fd()), to)
}

// passTo tries to give f the user and the group of o, and reports which of them f has.
func (o owner) passTo(f *os.File) (user, group bool) {
	info, err := f.Stat()
	if err != nil {
		return false, false
	}
	has := ownerOf(info)
	group = has.group == o.group || f.Chown(-1, o.group) == nil
	user = has.user == o.user || f.Chown(o.user, -1) == nil
	return user, group
}

// hardLinked reports whether a file has other names, which may be outside the target.
func hardLinked(info fs.FileInfo) bool {
	st, ok := info.Sys().(*syscall.Stat_t)
	return ok && st.Nlink > 1
}

// representable reports whether the system can store a valid path without reinterpreting it.
func representable(string) bool { return true }

func deviceOf(info fs.FileInfo) uint64 { return uint64(info.Sys().(*syscall.Stat_t).Dev) }

// Umask returns the umask of the process. No other goroutine may create files meanwhile.
func Umask() fs.FileMode {
	mask := syscall.Umask(0o077)
	syscall.Umask(mask)
	return fs.FileMode(mask)
}
