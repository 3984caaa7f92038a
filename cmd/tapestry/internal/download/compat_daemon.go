package download

import (
	"context"
	"path/filepath"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/space"
)

// This file serves daemons up to release 0.2.0, which have Fetch but not Download.

func (f *File) receiveInOrder(ctx context.Context, d Daemon, g tapestry.GUID) error {
	body, got, err := d.Fetch(ctx, g)
	if err != nil {
		return err
	}
	defer body.Close()
	f.Fetched, f.part.resumable = got, false
	if err := f.part.Truncate(0); err != nil {
		return err
	}
	if err := space.Require(filepath.Dir(f.part.Name()), got.Size); err != nil {
		return err
	}
	return CopyVerified(f.part, body, g)
}
