package share

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

// This file reads the records that releases 0.1.0 (recoverPath) and 0.3.0 (readDirFiles) have
// written.

// recoverPath finds a file with a non-UTF-8 name whose record, written by an earlier version, lacks
// the raw bytes. It searches the directory for the path with the hash from the record's key, and
// returns path unchanged if there is none.
func recoverPath(path, hash string) string {
	dir := filepath.Dir(path)
	entries, err := os.ReadDir(dir)
	if err != nil {
		return path
	}
	for _, e := range entries {
		if there := filepath.Join(dir, e.Name()); tapestry.GUIDFromBytes([]byte(there)).String() == hash {
			return there
		}
	}
	return path
}

// dirSuffix marks the file beside a stored manifest that holds the path of the shared directory.
// Release 0.3.0 stored no other record of a share. Releases up to 0.10.0 wrote the file too.
const dirSuffix = ".dir"

// readDirFiles returns a record with only Dir for each file with dirSuffix, by directory.
func (s *store) readDirFiles() map[string]shareRecord {
	all := map[string]shareRecord{}
	base := filepath.Dir(s.manifestPath("/"))
	entries, _ := os.ReadDir(base) // What cannot be read cannot be served either.
	for _, e := range entries {
		if !strings.HasSuffix(e.Name(), dirSuffix) {
			continue
		}
		if text, err := input.ReadBytes(filepath.Join(base, e.Name()), input.MaxFile); err == nil {
			dir := filepath.Clean(string(text))
			all[dir] = shareRecord{Dir: dir}
		}
	}
	return all
}
