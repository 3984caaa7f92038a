package state

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// restrictionsFile holds Restrictions. It has no format version, so that older releases ignore it.
const restrictionsFile = "restrictions.json"

// Restrictions holds the values of the settings that restrict access to a daemon, by key.
type Restrictions map[string][]string

// ReadRestrictions returns the restrictions that are recorded in dir, if any.
func ReadRestrictions(dir string) (r Restrictions, err error) {
	_, err = readJSON(filepath.Join(dir, restrictionsFile), &r)
	return r, err
}

// SaveRestrictions replaces the record in dir, and keeps a copy of a damaged one. An empty record
// needs no disk space.
func SaveRestrictions(dir string, r Restrictions) error {
	path := filepath.Join(dir, restrictionsFile)
	if _, err := ReadRestrictions(dir); isDamage(err) {
		if err := keepDamaged(path); err != nil {
			return err
		}
	}
	if len(r) > 0 {
		return writeJSON(path, r)
	}
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
