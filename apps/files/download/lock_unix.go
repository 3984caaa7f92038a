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
	if syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) == nil && isOwnFile(f) {
		return func() { f.Close() }, true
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
