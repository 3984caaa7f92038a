package control

import (
	"context"
	"path/filepath"

	"github.com/tapestry-dolr/tapestry"
)

// A Sharer is an API that can publish a folder as one object.
type Sharer interface {
	Share(ctx context.Context, q ShareRequest) (ShareReply, error)
}

// ShareRequest asks to publish the files of a directory and its manifest.
type ShareRequest struct {
	Dir     string   `json:"dir"` // absolute
	Exclude []string `json:"exclude,omitempty"`
	// Manifest, if set, is published as it is, with only the files that it lists.
	Manifest []byte `json:"manifest,omitempty"`
	// Hints are passed on with Manifest.
	Hints Hints `json:"hints,omitzero"`
}

// ShareReply describes a published folder.
type ShareReply struct {
	GUID        tapestry.GUID `json:"guid"`
	Files       int           `json:"files"`
	Links       int           `json:"links"`
	Directories int           `json:"directories"`
	Size        int64         `json:"size"` // of all files, in bytes
	Skipped     []Skipped     `json:"skipped"`
	Open        bool          `json:"open"` // other hosts can join the overlay without credentials
	// Unannounced means that the folder has too many files to publish each as an object of its own.
	Unannounced bool `json:"unannounced,omitempty"`
}

// Skipped is a path that a shared folder leaves out.
type Skipped struct {
	Path   string `json:"path"`
	Reason string `json:"reason"`
}

// ManifestName returns where a daemon stores the manifest of dir, relative to its state directory.
func ManifestName(dir string) string {
	return filepath.Join("folders", tapestry.GUIDFromBytes([]byte(filepath.Clean(dir))).String())
}

// Share implements Sharer.
func (c *Client) Share(ctx context.Context, q ShareRequest) (ShareReply, error) {
	return call[ShareReply](ctx, c, "share", q)
}
