//go:build unix

package download

import (
	"os"
	"syscall"
)

// lock creates the file name if necessary, and locks it until unlock is called. It fails if another
// process holds the lock, or if the name is not a regular file of this user alone: it is
// predictable, and the directory may be shared.
func lock(name string, perm os.FileMode) (unlock func(), ok bool) {
	f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, perm)
	if err != nil {
		return nil, false
	}
	if syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) == nil {
		opened, err1 := f.Stat()
		named, err2 := os.Lstat(name) // The former holder may have renamed it.
		if err1 == nil && err2 == nil && os.SameFile(opened, named) && opened.Mode().IsRegular() {
			if s := opened.Sys().(*syscall.Stat_t); int(s.Uid) == os.Geteuid() && s.Nlink == 1 {
				return func() { f.Close() }, true
			}
		}
	}
	f.Close()
	return nil, false
}

// lockDir locks dir until unlock is called. It returns false if another process holds the lock. On
// a file system without locks it does nothing.
func lockDir(dir string) (unlock func(), ok bool) {
	f, err := os.Open(dir)
	if err != nil {
		return func() {}, true
	}
	if syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) == syscall.EWOULDBLOCK {
		f.Close()
		return nil, false
	}
	return func() { f.Close() }, true
}
