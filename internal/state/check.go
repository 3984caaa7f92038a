package state

import (
	"errors"
	"path/filepath"

	"github.com/libp2p/go-libp2p/core/peer"
)

// Check returns the error that Lock or OpenKey would return for the contents of dir, but writes
// nothing. self is empty if there is no key yet.
func Check(dir string) (self peer.ID, err error) {
	if err := checkNoForeignStore(dir); err != nil {
		return "", err
	}
	if _, err := checkFormats(dir); err != nil {
		return "", err
	}
	key, err := readKeyPair(dir)
	if errors.Is(err, ErrNoKey) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	return peer.IDFromPrivateKey(key)
}

// Files returns the paths of the files in dir that Check, ReadLastRun and an Overlay read.
func Files(dir string) (all []string) {
	for _, name := range []string{keyFile, formatsFile, secretFile, OverlayFile, restrictionsFile} {
		all = append(all, filepath.Join(dir, name))
	}
	return all
}
