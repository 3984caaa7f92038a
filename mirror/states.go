package mirror

import (
	"errors"
	"io/fs"

	"github.com/tapestry-dolr/tapestry/mirror/blobs"
)

// statesOf returns the hash states of a file that is stored or being downloaded. If none are
// stored, it returns those of the file's verification, which grow as the file is read.
func (m *Mirror) statesOf(d blobs.Digest, file *blobs.Reader) (*blobs.States, error) {
	if arriving := file.States(); arriving != nil {
		return arriving, nil
	}
	kept, err := m.store.States(d)
	if !errors.Is(err, fs.ErrNotExist) {
		return kept, err
	}
	return m.verifyIf(d, file, func(v *verification) bool { return v.states == nil }).states, nil
}
