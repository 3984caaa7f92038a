package registry

import (
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/gate"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

// Stored returns the digest of the manifest that ref names, without contacting the origin. ref is a
// digest, or a tag that an anonymous request has resolved.
func Stored(g *gate.Gate, repo origin.Repository, ref string) (blobs.Digest, bool) {
	if d, ok := parseDigest(ref); ok {
		return d, true
	}
	r, _ := g.Stored(gate.Access{Host: repo.Host}, origin.Credential{}, tagKey(repo, ref)) // without one, the header is empty
	return parseDigest(r.Header.Get("Docker-Content-Digest"))
}
