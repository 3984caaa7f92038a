//go:build !unix

package download

import (
	"os"

	"github.com/gofrs/flock"
)

// lock creates the file name if necessary, and locks it until unlock is called. It fails if another
// process holds the lock, or if the name is not a regular file of this user alone.
//
// Windows cannot rename an open file, so the lock is on a second file. Nor can it delete one, so
// unlock never takes that file from the next holder.
func lock(name string, perm os.FileMode) (unlock func(), ok bool) {
	l := flock.New(name + ".lock")
	if !claim(l.Path(), 0o600) {
		return nil, false
	}
	unlock = func() {
		l.Close()
		os.Remove(l.Path())
	}
	locked, err := l.TryLock()
	if err == nil && !locked {
		return nil, false
	}
	if err != nil || !claim(name, perm) {
		unlock()
		return nil, false
	}
	return unlock, true
}

// claim creates the file name, or else reports whether it is a regular file of this user alone.
func claim(name string, perm os.FileMode) bool {
	if f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_EXCL, perm); err == nil {
		return f.Close() == nil
	}
	f, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		return false
	}
	defer f.Close()
	return isOwnFile(f)
}

// lockDir does nothing. A file that another process has open cannot be renamed.
func lockDir(string) (unlock func(), ok bool) { return func() {}, true }
