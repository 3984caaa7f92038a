//go:build !unix

package folder

import (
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
)

type owner struct{}

func ownerOf(fs.FileInfo) owner { return owner{} }

func (owner) isUser() bool { return true }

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
// Windows has device names and a second separator, and drops trailing dots and spaces.
func representable(p string) bool {
	_, err := filepath.Localize(p)
	return err == nil && !strings.Contains(p+"/", "./") && !strings.Contains(p+"/", " /")
}
