package blobs

import (
	"fmt"

	"github.com/tapestry-dolr/tapestry/internal/base/atomicfile"
)

// noRoom makes the error of a full disk an ErrNoRoom, and leaves others as they are.
func noRoom(err error) error {
	if atomicfile.DiskUnwritable(err) {
		return fmt.Errorf("%w: %w", ErrNoRoom, err)
	}
	return err
}
