package gate

import (
	"net/http"
	"strings"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

// This file reads the caches that release 0.2.0 has written.

// migrate creates the ledger of a cache that has none. Such a cache does not say which blobs needed
// credentials, but its anonymous responses name public manifests and model files. All other blobs
// have an unknown provenance until an origin proves to have them.
func (g *Gate) migrate(parts func(manifest []byte) []blobs.Digest) {
	ctx := g.group.Context()
	var queue, public []blobs.Digest
	for n := range g.responses.Names() {
		if r, ok := g.responses.Get(n); ok && !n.Private && r.Status < http.StatusBadRequest {
			for _, name := range []string{"Docker-Content-Digest", "X-Linked-Etag"} {
				if d, err := blobs.ParseDigest(strings.TrimPrefix(strings.Trim(r.Header.Get(name), `"`), "sha256:")); err == nil {
					queue = append(queue, d)
				}
			}
		}
	}
	seen := map[blobs.Digest]bool{}
	for i := 0; i < len(queue); i++ {
		d := queue[i]
		size, stored := g.Cache.Stat(d)
		if seen[d] || !stored {
			continue
		}
		seen[d], public = true, append(public, d)
		if size > MaxManifest {
			continue
		}
		if data, err := g.Cache.ReadAll(ctx, cache.LocalBlob(d), MaxManifest); err == nil {
			queue = append(queue, parts(data)...)
		}
	}
	g.Ledger.Seed(public)
	for _, d := range public {
		g.Cache.Reannounce(d)
	}
}

// lookupByHeader returns a response that is stored under the Authorization header, in place of a
// principal. No principal has the prefix of such a header.
func (g *Gate) lookupByHeader(c origin.Credential, key responses.Key) (Result, bool) {
	if !strings.HasPrefix(c.Authorization, "Basic ") && !strings.HasPrefix(c.Authorization, "Bearer ") {
		return Result{}, false
	}
	r, ok := g.responses.Get(key.For(c.Authorization))
	return Result{Response: r, migrated: true}, ok
}
