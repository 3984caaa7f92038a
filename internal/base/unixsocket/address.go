package unixsocket

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
)

// maxAddress is the length of the longest path in a socket address, in bytes.
const maxAddress = len(syscall.RawSockaddrUnix{}.Path) - 1

// An address is a short name for a socket. It is valid until its release.
type address struct {
	name string
	link string // the directory of name, if that is a temporary link
}

// CheckLength returns an error if path is too long for a socket even without its directory.
func CheckLength(path string) error {
	_, err := candidates(path)
	return err
}

// candidates returns at least one address that could be created for path, best first.
func candidates(path string) ([]address, error) {
	if len(path) <= maxAddress {
		return []address{{name: path}}, nil
	}
	parents := []string{os.TempDir()}
	if runtime.GOOS != "windows" {
		parents = append(parents, "/tmp")
	}
	var all []address
	for _, parent := range parents {
		link := filepath.Join(parent, "tapestry-"+rand.Text()[:12], "d")
		if name := filepath.Join(link, filepath.Base(path)); len(name) <= maxAddress {
			all = append(all, address{name: name, link: link})
		}
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("%s: a path of %d bytes is too long for a socket", path, len(path))
	}
	return all, nil
}

func newAddress(path string) (address, error) {
	all, err := candidates(path)
	if err != nil {
		return address{}, err
	}
	for _, a := range all {
		if err = a.create(path); err == nil {
			return a, nil
		}
	}
	// The cause is not wrapped, because callers would take it for the state of the socket.
	return address{}, fmt.Errorf("%s is too long for a socket, and linking to it failed: %v: choose a shorter path", path, err)
}

// create makes a refer to path. It never uses an existing directory, which another user could own.
func (a address) create(path string) error {
	if a.link == "" {
		return nil
	}
	dir, err := absoluteDir(path)
	if err != nil {
		return err
	}
	if err := os.Mkdir(filepath.Dir(a.link), 0o700); err != nil {
		return err
	}
	if err := os.Symlink(dir, a.link); err != nil {
		a.release()
		return err
	}
	return nil
}

func (a address) release() {
	if a.link != "" {
		os.Remove(a.link)
		os.Remove(filepath.Dir(a.link))
	}
}

// absoluteDir returns the directory of path. On Unix it must not be cleaned: ".." after a link
// means the parent of the link's target.
func absoluteDir(path string) (string, error) {
	dir, _ := filepath.Split(path)
	switch {
	case runtime.GOOS == "windows":
		return filepath.Abs(dir)
	case filepath.IsAbs(dir):
		return dir, nil
	}
	current, err := os.Getwd()
	return current + "/" + dir, err
}
