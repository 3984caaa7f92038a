package control

import (
	"context"
	"path/filepath"

	"github.com/tapestry-dolr/tapestry"
)

// ShareRequest asks to publish the files of a directory and its manifest.
type ShareRequest struct {
	Dir string `json:"dir"` // absolute
	// Exclude adds to the patterns that the directory was shared with before.
	Exclude []string `json:"exclude,omitempty"`
	// Include adds to the patterns of the entries that are shared although they may hold secrets.
	Include []string `json:"include,omitempty"`
	// Credentials lists the files with the daemon's secrets. The daemon sets it.
	Credentials []string `json:"-"`
	// FollowLinks replaces the symbolic links that leave the folder with their targets. If it is
	// nil, the former choice stays.
	FollowLinks *bool `json:"follow_links,omitempty"`
	// Reset forgets the former Exclude, Include and FollowLinks.
	Reset bool `json:"reset,omitempty"`
	// SkipUnreadable shares the folder without the entries that cannot be read.
	SkipUnreadable bool `json:"skip_unreadable,omitempty"`
	// Force replaces the former version even if its disk seems to be unmounted.
	Force bool `json:"force,omitempty"`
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
	// Pending means that the daemon has not joined yet, and announces the objects when it has.
	Pending bool `json:"pending,omitempty"`
	// Exclude, Include and FollowLinks are the options in effect, including remembered ones.
	Exclude     []string `json:"exclude,omitempty"`
	Include     []string `json:"include,omitempty"`
	FollowLinks bool     `json:"follow_links,omitempty"`
	// Unreadable lists the entries that SkipUnreadable has left out.
	Unreadable []Skipped `json:"unreadable,omitempty"`
	// OutsideLinks lists the symbolic links that leave the folder, and so may dangle in a copy.
	OutsideLinks []string `json:"outside_links,omitempty"`
	// StillServed lists the absolute paths of skipped entries that are published in another way.
	StillServed []string `json:"still_served,omitempty"`
}

// Skipped is a path that a shared folder leaves out.
type Skipped struct {
	Path   string `json:"path"`
	Reason string `json:"reason"`
}

// A SensitiveError reports that a request to share or publish has changed nothing, because entries
// may hold secrets.
type SensitiveError struct {
	Message string `json:"-"`
	// Patterns match all these entries. There are none if a command line could not hold them.
	// "." stands for a path of the request, which cannot be excluded.
	Patterns []string `json:"patterns"`
}

// Error returns the message.
func (e *SensitiveError) Error() string { return e.Message }

// Unwrap returns an Error with the code BadRequest.
func (e *SensitiveError) Unwrap() error { return Errorf(BadRequest, "%s", e.Message) }

// ManifestName returns where a daemon stores the manifest of dir, relative to its state directory.
func ManifestName(dir string) string {
	return filepath.Join("folders", tapestry.GUIDFromBytes([]byte(filepath.Clean(dir))).String())
}

// Share implements API.
func (c *Client) Share(ctx context.Context, q ShareRequest) (ShareReply, error) {
	return call[ShareReply](ctx, c, "share", q)
}

// SharesRequest asks for all shared folders.
type SharesRequest struct{}

// SharesReply lists the shared folders, including those that cannot be served at the moment.
type SharesReply struct {
	Shares []SharedDir `json:"shares"`
}

// SharedDir describes a shared directory, and what the folder leaves out of it.
type SharedDir struct {
	Dir      string        `json:"dir"`
	Resolved string        `json:"resolved,omitempty"` // Dir without symbolic links, when it was shared
	GUID     tapestry.GUID `json:"guid,omitzero"`
	Exclude  []string      `json:"exclude,omitempty"`
	// Omitted lists the other paths that were left out, such as unreadable ones and special files.
	Omitted [][]byte `json:"omitted,omitempty"`
	// Followed lists the symbolic links that the folder has replaced with their targets.
	Followed [][]byte `json:"followed,omitempty"`
}

// Shares implements API.
func (c *Client) Shares(ctx context.Context, q SharesRequest) (SharesReply, error) {
	return call[SharesReply](ctx, c, "shares", q)
}
