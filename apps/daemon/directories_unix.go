//go:build unix

package daemon

import "golang.org/x/sys/unix"

// accessToWrite asks the kernel whether this process may create files in dir.
func accessToWrite(dir string) error {
	return unix.Faccessat(unix.AT_FDCWD, dir, unix.W_OK|unix.X_OK, unix.AT_EACCESS)
}
