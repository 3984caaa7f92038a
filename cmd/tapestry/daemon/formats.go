package daemon

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/tapestry-dolr/tapestry/internal/service/formats"
)

// formatsFile is the file with the stamp of the state directory (package formats).
const formatsFile = "formats.json"

// stateFormats are the formats of the data that the daemon itself keeps. A number grows when older
// versions cannot read the new layout. The node's own data is in the same datastore and has its
// own stamp (package tapestry).
var stateFormats = formats.Parts{"the key": 1, "the datastore": 1, "the published files": 1}

// checkState refuses a state directory that a newer version has written. It returns the new stamp
// for the directory, or nil if the old one stays.
func checkState(dir string) ([]byte, error) {
	written, err := os.ReadFile(filepath.Join(dir, formatsFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("state directory: %w", err)
	}
	next, err := formats.Update(written, stateFormats, formats.Program())
	if err != nil {
		return nil, fmt.Errorf("state directory %s (%s): %w", dir, formatsFile, err)
	}
	return next, nil
}

// stampState checks the directory and writes its stamp, before anything else is changed there.
func stampState(dir string) error {
	next, err := checkState(dir)
	if next == nil {
		return err
	}
	if err := writeWhole(filepath.Join(dir, formatsFile), next); err != nil {
		return fmt.Errorf("state directory: %w", err)
	}
	return nil
}
