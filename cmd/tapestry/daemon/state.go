package daemon

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/gofrs/flock"
	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/config"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/disk"
)

// File names in the state directory.
const (
	keyFile  = "key"
	lockFile = "lock"
	storeDir = "datastore"
	tempDir  = "tmp" // downloads in progress; emptied at startup
)

// ErrLocked means that another daemon is using the state directory.
var ErrLocked = errors.New("in use by another daemon")

// ErrNoKey means that the state directory has no key because no daemon has run there yet.
var ErrNoKey = errors.New("no key yet: the daemon generates one at its first start")

// openState creates and locks the state directory, checks its formats and clears its temporary
// files. unlock releases the lock.
func openState(dir string) (unlock func() error, err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("state directory: %w", err)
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
	if err := emptyTemp(dir); err != nil {
		return nil, errors.Join(fmt.Errorf("state directory: %w", err), lock.Unlock())
	}
	return lock.Unlock, nil
}

func emptyTemp(dir string) error {
	temp := filepath.Join(dir, tempDir)
	if err := os.RemoveAll(temp); err != nil {
		return err
	}
	return os.Mkdir(temp, 0o700)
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
	if err := writeAtomic(fresh, b); err != nil {
		return nil, err
	}
	defer os.Remove(fresh)
	if err := os.Link(fresh, path); errors.Is(err, fs.ErrExist) {
		return ReadKey(dir)
	}
	// Writing it again syncs the directory, and covers file systems without hard links.
	return key, writeAtomic(path, b)
}

// CreateKey is like ReadKey, but creates the state directory and the key if they are missing.
func CreateKey(dir string) (crypto.PrivKey, error) {
	if dir == "" {
		return nil, config.ErrNoState
	}
	if _, err := checkState(dir); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("state directory: %w", err)
	}
	return openKey(dir)
}

// writeAtomic writes a file atomically and durably.
func writeAtomic(path string, b []byte) error {
	f, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+"-*") // mode 0600
	if err != nil {
		return err
	}
	if _, err = f.Write(b); err == nil {
		err = disk.Place(f, path)
	}
	if err != nil {
		f.Close()
		os.Remove(f.Name())
	}
	return err
}
