// Package state manages a node's state directory: its lock, key, datastore and private overlay. The
// daemon and tapestry.Open use the same layout, so either can open the other's directory.
package state

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/gofrs/flock"
	"github.com/libp2p/go-libp2p/core/crypto"

	"github.com/tapestry-dolr/tapestry/internal/base/atomicfile"
	"github.com/tapestry-dolr/tapestry/internal/base/formats"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/state/ldbstore"
)

// File names in the state directory.
const (
	keyFile  = "key"
	lockFile = "lock"
	storeDir = "datastore"
)

// ErrLocked means that another node is using the state directory.
var ErrLocked = errors.New("in use by another daemon or program")

// ErrNoKey means that the state directory has no key because no node has run there yet.
var ErrNoKey = errors.New("no key yet: the daemon generates one at its first start")

// Lock creates and locks the state directory, and checks its formats. unlock releases the
// lock. The directory may also hold files of the user.
func Lock(dir string) (unlock func() error, err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, dirError(dir, err)
	}
	if err := checkNoForeignStore(dir); err != nil {
		return nil, err
	}
	if unlock, err = lockDir(dir); err != nil {
		return nil, err
	}
	if err := stampIfWritable(dir); err != nil {
		return nil, errors.Join(err, unlock())
	}
	restrictModes(dir)
	return unlock, nil
}

func lockDir(dir string) (unlock func() error, err error) {
	lock := flock.New(filepath.Join(dir, lockFile))
	switch locked, err := lock.TryLock(); {
	case err != nil:
		return nil, dirError(dir, err)
	case !locked:
		return nil, fmt.Errorf("state directory %s: %w", dir, ErrLocked)
	}
	return lock.Unlock, nil
}

// hasRun reports whether a node has run in dir. A key alone may be from tapestry id.
func hasRun(dir string) bool {
	_, err := os.Stat(filepath.Join(StorePath(dir), "CURRENT"))
	return err == nil
}

// StorePath returns the path of the datastore in the state directory dir.
func StorePath(dir string) string { return filepath.Join(dir, storeDir) }

// OpenStore opens the datastore in dir, which must be locked. For onChange, see ldbstore.Open.
func OpenStore(dir string, onChange func(error)) (*ldbstore.Store, error) {
	// LevelDB would let all users read the paths and values in it. Open reports a disk that fails.
	_ = os.Mkdir(StorePath(dir), 0o700)
	store, err := ldbstore.Open(StorePath(dir), onChange)
	if err != nil {
		return nil, fmt.Errorf("%s: %w: %w", StorePath(dir), overlay.ErrDatastore, withAdvice(dir, err))
	}
	return store, nil
}

// checkNoForeignStore rejects a directory in which no node has run, but storeDir has files, as in
// a Kubo repository. LevelDB would modify or delete them.
func checkNoForeignStore(dir string) error {
	for _, own := range []string{formatsFile, keyFile, lockFile} {
		if _, err := os.Lstat(filepath.Join(dir, own)); err == nil {
			return nil
		}
	}
	entries, _ := os.ReadDir(StorePath(dir)) // Opening the store reports any error.
	if slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return !e.IsDir() }) {
		return fmt.Errorf("state directory %s has no key, but files in %s, which may be another program's: "+
			"choose another state directory, or move them away", dir, storeDir)
	}
	return nil
}

// ReadKey reads the node's private key from the state directory dir.
func ReadKey(dir string) (crypto.PrivKey, error) {
	path := filepath.Join(dir, keyFile)
	b, err := input.ReadBytes(path, input.MaxKeyFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s: %w", path, ErrNoKey)
	}
	if err != nil {
		return nil, withAdvice(dir, err)
	}
	key, err := crypto.UnmarshalPrivateKey(b)
	if _, newer := checkFormats(dir); err != nil && newer != nil {
		return nil, newer
	}
	if err != nil {
		return nil, damagedKeyError(dir, err)
	}
	return key, nil
}

func damagedKeyError(dir string, cause error) error {
	return fmt.Errorf("key file %s is damaged (%w): restore it from a backup, or delete it to get a new identity and publish again",
		filepath.Join(dir, keyFile), cause)
}

// isKeyPair reports whether the two halves of a key match, which parsing does not check.
func isKeyPair(key crypto.PrivKey) bool {
	signature, err := key.Sign(nil)
	valid, _ := key.GetPublic().Verify(nil, signature)
	return err == nil && valid
}

// readKeyPair is like ReadKey, but also rejects a key that cannot sign.
func readKeyPair(dir string) (crypto.PrivKey, error) {
	key, err := ReadKey(dir)
	if err == nil && !isKeyPair(key) {
		return nil, damagedKeyError(dir, errors.New("its signatures are invalid"))
	}
	return key, err
}

// OpenKey reads the key in dir, or generates one that only the current user can read.
func OpenKey(dir string) (crypto.PrivKey, error) {
	key, err := readKeyPair(dir)
	if !errors.Is(err, ErrNoKey) {
		return key, err
	}
	if hasRun(dir) {
		logger.Warnw("the key is missing, so the node gets a new identity: publish again, or restore the key from a backup", "path", dir)
	}
	// Generating fails only if the reader does, and this one cannot.
	key, _, _ = crypto.GenerateEd25519Key(rand.Reader)
	b, err := crypto.MarshalPrivateKey(key)
	if err != nil {
		return nil, err
	}
	// tapestry id may be creating a key too, so the first one to appear counts.
	path := filepath.Join(dir, keyFile)
	fresh := path + "." + rand.Text()
	if err := atomicfile.Write(fresh, b); err != nil {
		return nil, fmt.Errorf("cannot save a new key: %w", withAdvice(dir, err))
	}
	defer os.Remove(fresh)
	if err := os.Link(fresh, path); errors.Is(err, fs.ErrExist) {
		return ReadKey(dir)
	}
	// Writing it again syncs the directory, and covers file systems without hard links.
	return key, withAdvice(dir, atomicfile.Write(path, b))
}

// CreateKey is like ReadKey, but creates the state directory and the key if they are missing.
func CreateKey(dir string) (crypto.PrivKey, error) {
	if _, err := Check(dir); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, dirError(dir, err)
	}
	return OpenKey(dir)
}

// IsDir reports whether dir holds a node's key. It parses the file, because unrelated files
// may be named "key" too.
func IsDir(dir string) bool {
	info, err := os.Stat(filepath.Join(dir, keyFile))
	if err != nil || !info.Mode().IsRegular() || info.Size() > input.MaxKeyFile {
		return false
	}
	_, err = ReadKey(dir)
	return err == nil || errors.Is(err, formats.ErrNewer)
}

func readJSON[T any](path string, into *T) (found bool, err error) {
	b, err := input.ReadBytes(path, input.MaxFile)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return true, withAdvice(filepath.Dir(path), err)
	}
	var value T
	if err := input.JSON(bytes.NewReader(b), &value, false); err != nil {
		return true, fmt.Errorf("%s: %w", path, err)
	}
	*into = value
	return true, nil
}

func writeJSON[T any](path string, value T) error {
	b, err := json.MarshalIndent(value, "", "  ")
	if err != nil {
		return err
	}
	return writeFile(path, append(b, '\n'))
}

// writeFile replaces a file. It needs no disk space if the file already holds data.
func writeFile(path string, data []byte) error {
	if old, err := input.ReadBytes(path, len(data)); err == nil && bytes.Equal(old, data) {
		return nil
	}
	if err := atomicfile.Write(path, data); err != nil {
		return dirError(filepath.Dir(path), err)
	}
	return nil
}

func dirError(dir string, err error) error {
	return fmt.Errorf("state directory: %w", withAdvice(dir, err))
}
