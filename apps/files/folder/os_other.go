//go:build !unix

package folder

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

const (
	hasExecutableBit = false
	nonblock         = 0
	syncFlag         = os.O_RDWR
	errLinkDenied    = syscall.Errno(1314) // ERROR_PRIVILEGE_NOT_HELD
	errOtherDevice   = syscall.Errno(17)   // ERROR_NOT_SAME_DEVICE
)

// isFull reports whether err means that a file system is full or over quota.
func isFull(err error) bool {
	const handleDiskFull, diskFull, quotaExceeded = 39, 112, 1295
	errno, _ := errors.AsType[syscall.Errno](err)
	return errno == syscall.ENOSPC || errno == handleDiskFull || errno == diskFull || errno == quotaExceeded
}

type owner struct{}

func ownerOf(fs.FileInfo) owner { return owner{} }

func (owner) isUser() bool { return true }

func (owner) hasGroupOf(owner) bool { return true }

func (owner) passTo(*os.File) (user, group bool) { return true, true }

func (owner) protectedHome() string { return "" }

func localHomes() []string { return nil }

func checkWriteAccess(string) error { return nil }

func renameDir(parent *os.Root, from, to string) error { return parent.Rename(from, to) }

func deviceOf(fs.FileInfo) uint64 { return 0 }

// Umask returns the umask of the process, which this system lacks.
func Umask() fs.FileMode { return 0 }

func hardLinked(fs.FileInfo) bool { return false }

// representable reports whether the system can store a valid path without reinterpreting it.
// Windows has device names, a second separator and forbidden characters, and drops trailing dots
// and spaces.
func representable(p string) bool {
	_, err := filepath.Localize(p)
	isForbidden := func(r rune) bool { return r < ' ' || strings.ContainsRune(`<>"|?*`, r) }
	return err == nil && !strings.ContainsFunc(p, isForbidden) && !strings.Contains(p+"/", "./") && !strings.Contains(p+"/", " /")
}
