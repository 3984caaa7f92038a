package control

import (
	"context"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror"
)

// MirrorSelection selects files in the mirror's cache by digest or name, as in mirror.Mirror.List.
type MirrorSelection struct {
	Selectors []string `json:"selectors"`
}

// MirrorPullRequest asks to preheat an image or a model.
type MirrorPullRequest struct {
	mirror.PreheatRequest
	// Authorization is the caller's Authorization header for the origin. Only the daemon's own mirror
	// uses it.
	Authorization string `json:"authorization,omitempty"`
}

// MirrorStatus is the state of the mirror. The counters start at 0 when the daemon does.
type MirrorStatus struct {
	URL         string `json:"url"`
	Offline     bool   `json:"offline"`
	ServedBytes int64  `json:"served_bytes"` // sent to clients
	OriginBytes int64  `json:"origin_bytes"` // received from origins
	PeerBytes   int64  `json:"peer_bytes"`   // received from other nodes
	// Saved is the share of ServedBytes that did not come from an origin, from 0 to 1.
	Saved       float64             `json:"saved"`
	CacheBytes  int64               `json:"cache_bytes"`
	MaxBytes    int64               `json:"max_bytes"`
	Unreachable []UnreachableOrigin `json:"unreachable"`
	// UnsharedURLs means that clients request files by URL, which an open overlay does not share.
	UnsharedURLs bool `json:"unshared_urls,omitempty"`
	// MissingBytes is how far the disk's free space is below mirror_min_free.
	MissingBytes  int64             `json:"missing_bytes,omitempty"`
	Upstreams     map[string]string `json:"upstreams,omitempty"` // by registry
	Bypassed      []MirrorBypass    `json:"bypassed,omitempty"`
	SkippedCaches []string          `json:"skipped_caches,omitempty"` // descriptions
}

// MirrorBypass is a registry whose pulls, or some of them, do not go through the mirror.
type MirrorBypass struct {
	Registry string `json:"registry"`          // "*" for several
	Runtime  string `json:"runtime,omitempty"` // empty for all
	Reason   string `json:"reason"`
}

// UnreachableOrigin is a registry or hub whose latest request has failed.
type UnreachableOrigin struct {
	Host  string    `json:"host"`
	Error string    `json:"error"`
	Since time.Time `json:"since"`
}

// MirrorList asks for the files in the mirror's cache.
func (c *Client) MirrorList(ctx context.Context, q MirrorSelection) ([]mirror.Entry, error) {
	return call[[]mirror.Entry](ctx, c, "mirror-list", q)
}

// MirrorRemove asks the daemon to delete files from the mirror's cache.
func (c *Client) MirrorRemove(ctx context.Context, q MirrorSelection) (mirror.RemoveReport, error) {
	return call[mirror.RemoveReport](ctx, c, "mirror-remove", q)
}

// MirrorVerify asks the daemon to hash files in the mirror's cache.
func (c *Client) MirrorVerify(ctx context.Context, q MirrorSelection) (mirror.VerifyReport, error) {
	return call[mirror.VerifyReport](ctx, c, "mirror-verify", q)
}

// MirrorPull asks the daemon to preheat an image or a model.
func (c *Client) MirrorPull(ctx context.Context, q MirrorPullRequest) (mirror.PreheatReport, error) {
	return call[mirror.PreheatReport](ctx, c, "mirror-pull", q)
}
