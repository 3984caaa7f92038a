package control

import (
	"context"

	"github.com/tapestry-dolr/tapestry"
)

// HintsRequest asks for the hints of a folder.
type HintsRequest struct {
	Folder tapestry.GUID `json:"folder"`
	Paths  int           `json:"paths"`           // its files and directories, including the top
	Times  bool          `json:"times,omitempty"` // also get the modification times
	// File means that Folder is a single file, which counts as one path.
	File bool `json:"file,omitempty"`
	// Perms waits for slow servers too, because the modes will open existing files.
	Perms bool `json:"perms,omitempty"`
}

// Hints are the unverified modes and modification times of a folder, encoded as in
// docs/protocol/folders.md.
type Hints struct {
	Modes []byte `json:"modes,omitempty"`
	Times []byte `json:"times,omitempty"`
	// Unanswered counts the servers that were asked in vain. It is set only in reply to Perms.
	Unanswered int `json:"unanswered,omitempty"`
}

// Hints implements API. The client's timeout applies only to a daemon that does not respond,
// because the daemon gives up on servers that are silent.
func (c *Client) Hints(ctx context.Context, q HintsRequest) (Hints, error) {
	ctx, stop := c.whileResponsive(ctx)
	defer stop()
	patient := *c
	patient.timeout = 0
	return call[Hints](ctx, &patient, "hints", q)
}
