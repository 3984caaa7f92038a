package gate

import (
	"cmp"
	"context"
	"crypto/pbkdf2"
	"crypto/sha256"
	"encoding/hex"

	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/provenance"
)

type principalKey struct {
	host string
	origin.Fingerprint
}

// KDFIterations makes it expensive to guess a password from its principal, which is persisted and
// known to the members of a private overlay. Only tests change it.
var KDFIterations = 50_000

// principal returns the principal that the origin sees in a request with credential c.
//
// No request goes without a client certificate, so nothing shows that its origin refuses others.
// During an outage, that principal relies on its grants alone.
func (g *Gate) principal(a Access, c origin.Credential) provenance.Principal {
	switch {
	case a.Secret != "":
		sum := sha256.Sum256([]byte(a.Secret + "\n" + c.Authorization))
		return provenance.Principal(hex.EncodeToString(sum[:]))
	case c.Anonymous() && g.Origin.Identifies(a.Host):
		return "client certificate"
	case c.Anonymous():
		return provenance.Everyone
	}
	p, _ := g.derive(context.Background(), a.Host, c) // It fails only with its context.
	return p
}

// identify derives the client's principal in advance, so that a request waits for that only while
// its client does.
func (g *Gate) identify(ctx context.Context, a Access) error {
	if a.Secret != "" || a.Client.Anonymous() {
		return nil
	}
	_, err := g.derive(ctx, a.Host, a.Client)
	return err
}

// derive returns the principal of a password or token at host, and caches it.
func (g *Gate) derive(ctx context.Context, host string, c origin.Credential) (provenance.Principal, error) {
	key := principalKey{host, c.Fingerprint()}
	if p, ok := g.principals.Get(key); ok {
		return p, nil
	}
	iterations := 1 // tokens are random
	if c.IsPassword() {
		iterations = KDFIterations
		if err := g.deriving.LockContext(ctx); err != nil {
			return nobody, err
		}
		defer g.deriving.Unlock()
		if p, ok := g.principals.Get(key); ok { // A concurrent request had the same password.
			return p, nil
		}
	}
	sum, err := pbkdf2.Key(sha256.New, cmp.Or(c.Authorization, c.RefreshToken), []byte("tapestry mirror "+host), iterations, sha256.Size)
	if err != nil {
		panic(err) // only for invalid lengths
	}
	p := provenance.Principal(hex.EncodeToString(sum))
	g.principals.Add(key, p)
	return p, nil
}
