package state

import (
	"path/filepath"
)

// restrictionsFile holds Restrictions. It has no format version, so that older releases ignore it.
const restrictionsFile = "restrictions.json"

// Restrictions holds the values of the settings that restrict access to a daemon, by key.
type Restrictions map[string][]string

// RestrictionsPath returns the path of the record in dir.
func RestrictionsPath(dir string) string { return filepath.Join(dir, restrictionsFile) }

// ReadRestrictions returns the restrictions that are recorded in dir, if any.
func ReadRestrictions(dir string) (r Restrictions, err error) {
	_, err = readJSON(RestrictionsPath(dir), &r)
	return r, err
}

// SaveRestrictions replaces the record in dir, and keeps a copy of a damaged one.
func SaveRestrictions(dir string, r Restrictions) error {
	path := RestrictionsPath(dir)
	if _, err := ReadRestrictions(dir); isDamage(err) {
		if err := keepDamaged(path); err != nil {
			return err
		}
	}
	return writeJSON(path, r)
}
