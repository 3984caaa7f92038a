package daemon

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/gofrs/flock"
	"github.com/libp2p/go-libp2p/core/crypto"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/config"
	"github.com/tapestry-dolr/tapestry/internal/atomicfile"
	"github.com/tapestry-dolr/tapestry/internal/service/formats"
)

// File names in the state directory.
const (
	keyFile  = "key"
	lockFile = "lock"
	storeDir = "datastore"
)

// ErrLocked means that another daemon is using the state directory.
var ErrLocked = errors.New("in use by another daemon")

// ErrNoKey means that the state directory has no key because no daemon has run there yet.
var ErrNoKey = errors.New("no key yet: the daemon generates one at its first start")

// openState creates and locks the state directory, and checks its formats. unlock releases the
// lock. The directory may also hold files of the user.
func openState(dir string) (unlock func() error, err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("state directory: %w", err)
	}
	if err := checkNoForeignStore(dir); err != nil {
		return nil, err
	}
	lock := flock.New(filepath.Join(dir, lockFile))
	switch locked, err := lock.TryLock(); {
	case err != nil:
		return nil, fmt.Errorf("state directory: %w", err)
	case !locked:
		return nil, fmt.Errorf("state directory %s: %w", dir, ErrLocked)
	}
	if err := stampState(dir); err != nil {
		return nil, errors.Join(err, lock.Unlock())
	}
	return lock.Unlock, nil
}

// checkNoForeignStore rejects a directory in which no daemon has run, but storeDir has files, as in
// a Kubo repository. LevelDB would modify or delete them.
func checkNoForeignStore(dir string) error {
	for _, own := range []string{formatsFile, keyFile, lockFile} {
		if _, err := os.Lstat(filepath.Join(dir, own)); err == nil {
			return nil
		}
	}
	entries, _ := os.ReadDir(filepath.Join(dir, storeDir)) // Opening the store reports any error.
	if slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return !e.IsDir() }) {
		return fmt.Errorf("state directory %s has no key, but files in %s, which may be another program's: "+
			"choose another directory with --state, or move them away", dir, storeDir)
	}
	return nil
}

// ReadKey reads the node's private key from the state directory dir.
func ReadKey(dir string) (crypto.PrivKey, error) {
	path := filepath.Join(dir, keyFile)
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s: %w", path, ErrNoKey)
	}
	if err != nil {
		return nil, err
	}
	key, err := crypto.UnmarshalPrivateKey(b)
	if _, newer := checkState(dir); err != nil && newer != nil {
		return nil, newer
	}
	if err != nil {
		return nil, fmt.Errorf("key file %s: %w", path, err)
	}
	return key, nil
}

// openKey reads the key in dir, or generates one that only the current user can read.
func openKey(dir string) (crypto.PrivKey, error) {
	key, err := ReadKey(dir)
	if !errors.Is(err, ErrNoKey) {
		return key, err
	}
	key, _, err = crypto.GenerateEd25519Key(rand.Reader)
	if err != nil {
		return nil, err
	}
	b, err := crypto.MarshalPrivateKey(key)
	if err != nil {
		return nil, err
	}
	// tapestry id may be creating a key too, so the first one to appear counts.
	path := filepath.Join(dir, keyFile)
	fresh := path + "." + rand.Text()
	if err := atomicfile.Write(fresh, b); err != nil {
		return nil, err
	}
	defer os.Remove(fresh)
	if err := os.Link(fresh, path); errors.Is(err, fs.ErrExist) {
		return ReadKey(dir)
	}
	// Writing it again syncs the directory, and covers file systems without hard links.
	return key, atomicfile.Write(path, b)
}

// CreateKey is like ReadKey, but creates the state directory and the key if they are missing.
func CreateKey(dir string) (crypto.PrivKey, error) {
	if dir == "" {
		return nil, config.ErrNoState
	}
	if err := checkNoForeignStore(dir); err != nil {
		return nil, err
	}
	if _, err := checkState(dir); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("state directory: %w", err)
	}
	return openKey(dir)
}

// isStateDir reports whether dir holds a daemon's key. It parses the file, because unrelated files
// may be named "key" too.
func isStateDir(dir string) bool {
	info, err := os.Stat(filepath.Join(dir, keyFile))
	if err != nil || !info.Mode().IsRegular() || info.Size() > maxKeySize {
		return false
	}
	_, err = ReadKey(dir)
	return err == nil || errors.Is(err, formats.ErrNewer)
}

// maxKeySize is an upper bound on the size of a key file, in bytes.
const maxKeySize = 1 << 16
