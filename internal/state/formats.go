package state

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/tapestry-dolr/tapestry/internal/base/atomicfile"
	"github.com/tapestry-dolr/tapestry/internal/base/formats"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

// formatsFile holds the format versions of the state directory (see package formats).
const formatsFile = "formats.json"

// stateFormats are the format versions of the data in the state directory. Increment one
// when older releases cannot read the new layout. The node's data shares the datastore but is
// versioned separately, by package tapestry.
var stateFormats = formats.Parts{"the key": 1, "the datastore": 1, "the published files": 1}

// formatsOf returns the formats for a state directory whose current stamp is written. A directory
// that has ever had a secret has format 2 of the key. Older releases then refuse it, instead of
// ignoring the secret and serving everybody. For the same reason, a roster makes it format 3.
func formatsOf(dir string, written []byte, planned ...string) formats.Parts {
	exists := func(name string) bool {
		_, err := os.Stat(filepath.Join(dir, name))
		return err == nil || slices.Contains(planned, name)
	}
	parts := maps.Clone(stateFormats)
	if exists(secretFile) || exists(OverlayFile) || bytes.Contains(written, []byte(`"the secret"`)) {
		parts["the key"], parts["the secret"] = 2, 1
	}
	if exists(rosterFile) || bytes.Contains(written, []byte(`"the roster"`)) {
		parts["the key"], parts["the roster"] = 3, 1
	}
	return parts
}

// checkFormats rejects a state directory written in a newer format. It returns the new contents of
// formatsFile, or nil if the file is up to date.
func checkFormats(dir string, planned ...string) ([]byte, error) {
	written, err := input.ReadBytes(filepath.Join(dir, formatsFile), input.MaxFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, dirError(dir, err)
	}
	if isBlank(written) { // The datastore has stamps of its own.
		written = nil
	}
	next, err := formats.Update(written, formatsOf(dir, written, planned...), formats.Program())
	if err != nil {
		return nil, fmt.Errorf("state directory %s (%s): %w", dir, formatsFile, err)
	}
	return next, nil
}

// stamping keeps a concurrent Stamp from overwriting that of a new roster.
var stamping sync.Mutex

// Stamp checks the directory's formats and updates formatsFile. It must run before anything
// else in the directory is modified.
//
// It treats the planned files as if they existed.
func Stamp(dir string, planned ...string) error {
	stamping.Lock()
	defer stamping.Unlock()
	next, err := checkFormats(dir, planned...)
	if next == nil {
		return err
	}
	return writeFile(filepath.Join(dir, formatsFile), next)
}

// stampIfWritable is like Stamp, but tolerates a disk that is full or read-only. That is safe as
// long as opening a directory converts none of its data.
func stampIfWritable(dir string) error {
	if err := Stamp(dir); !atomicfile.DiskUnwritable(err) {
		return err
	}
	return nil
}
