package main

import (
	"context"
	"fmt"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/folder"
)

// sharesOfOldDaemon is protectShares for daemons up to release 0.5.0, which do not report what a
// share excludes. It refuses to destroy the user's files in a shared directory.
func (g *getCommand) sharesOfOldDaemon(ctx context.Context) (shares []control.SharedDir, _ error) {
	status, err := g.daemon.Status(ctx, control.StatusRequest{})
	if err != nil {
		return nil, err
	}
	for _, o := range status.Objects {
		if o.Folder == "" {
			continue
		}
		if (g.options.Delete || g.options.Force) && folder.Overlap(g.to, o.Folder) {
			return nil, fmt.Errorf("cannot tell what the shared folder %s excludes, which must be kept: %w", o.Folder, control.ErrOldDaemon)
		}
		shares = append(shares, control.SharedDir{Dir: o.Folder, GUID: o.GUID})
	}
	return shares, nil
}
