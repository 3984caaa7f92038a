package cache

import (
	"context"
	"io/fs"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

// statesOf returns the hash states of a blob that is stored or being downloaded. If none are
// stored, it returns the blob's verification too, whose states grow as the file is read.
func (f *verifier) statesOf(ctx context.Context, d Digest, file *blobs.Reader) (*blobs.States, *verification, error) {
	if arriving := file.States(); arriving != nil {
		return arriving, nil, nil
	}
	if stored, err := f.local.store.States(d); err == nil && stored.Len() >= blobs.Parts(file.Have())-1 {
		return stored, nil, nil
	}
	// The file may have changed since it was opened. Its stamp would then displace the verification
	// of the current version.
	current, err := f.local.find(ctx, d)
	if err != nil {
		return nil, nil, err
	}
	defer current.Close()
	if !current.Whole() {
		return nil, nil, fs.ErrNotExist
	}
	v := f.verifyIf(d, current, func(v *verification) bool { return v.states == nil })
	return v.states, v, nil
}
