//go:build !unix

package download

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/gofrs/flock"
)

// lock creates the file name if necessary, and locks it until unlock is called. It fails if another
// process holds the lock, or if the name is not a regular file of this user alone.
//
// Windows cannot rename an open file, so the lock is on a second file.
func lock(name string, perm os.FileMode) (unlock func(), ok bool) {
	unlock, err := holdLockFile(name + ".lock")
	if err != nil {
		return nil, false
	}
	if !claim(name, perm) {
		unlock()
		return nil, false
	}
	return unlock, true
}

// lockDir locks dir until unlock is called. It returns false if another process of this user holds
// the lock. The lock file is outside dir, where it would count as content. If that file cannot be
// created, lockDir does nothing.
func lockDir(dir string) (unlock func(), ok bool) {
	dir, err := filepath.Abs(dir)
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	if err == nil {
		name := fmt.Sprintf("tapestry-%x.lock", sha256.Sum256([]byte(dir)))
		unlock, err = holdLockFile(filepath.Join(os.TempDir(), name))
	}
	if err != nil {
		return func() {}, !errors.Is(err, errLocked)
	}
	return unlock, true
}

var errLocked = errors.New("another process holds the lock")

// holdLockFile creates and locks the file name, which unlock deletes. Windows cannot delete an open
// file, so that never takes it from the next holder.
func holdLockFile(name string) (unlock func(), err error) {
	if !claim(name, 0o600) {
		return nil, os.ErrPermission
	}
	l := flock.New(name)
	unlock = func() {
		l.Close()
		os.Remove(name)
	}
	switch locked, err := l.TryLock(); {
	case err != nil:
		unlock()
		return nil, err
	case !locked:
		return nil, errLocked
	}
	return unlock, nil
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
