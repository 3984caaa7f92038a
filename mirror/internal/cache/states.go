package cache

import (
	"context"
	"errors"
	"io/fs"

	"github.com/tapestry-dolr/tapestry/mirror/blobs"
)

// statesOf returns the hash states of a file that is stored or being downloaded. If none are
// stored, it returns those of the file's verification, which grow as the file is read.
func (c *Cache) statesOf(ctx context.Context, d blobs.Digest, file *blobs.Reader) (*blobs.States, error) {
	if arriving := file.States(); arriving != nil {
		return arriving, nil
	}
	kept, err := c.store.States(d)
	if !errors.Is(err, fs.ErrNotExist) {
		return kept, err
	}
	// The file may have changed since it was opened. Its stamp would then displace the verification
	// of the current version.
	current, err := c.find(ctx, d)
	if err != nil {
		return nil, err
	}
	defer current.Close()
	if !current.Whole() {
		return current.States(), nil
	}
	return c.verifyIf(d, current, func(v *verification) bool { return v.states == nil }).states, nil
}
