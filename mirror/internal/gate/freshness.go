package gate

import (
	"context"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

// A registry's token may outlive a revocation, so it decides only about content that is older than
// the token. Like a direct client, the mirror gets a new one at the start of each pull, and uses it
// for the parts of the image. See docs/design/mirror.md#registry-tokens.

// maxTokenAge is how long requests for single blobs share a token.
const maxTokenAge = 10 * time.Second

// freshness returns the tokens that may decide about the request, and reports whether they may be
// older than it. The caller holds r.mu.
func (r *request) freshness() (f origin.Freshness, reused bool) {
	switch {
	case !r.pulled.IsZero():
		return origin.Since(r.pulled), true
	case r.Consent != nil && r.Consent.inherited:
		return r.Consent.existed, true
	case r.manifest:
		return r.Arrival, false
	case !r.Client.Anonymous() && r.gate.refusedHere(r.gate.subject(r.Access, r.Client), ever):
		return r.Arrival, false // Only a new token can end the suspension.
	}
	oldest := time.Now().Add(-maxTokenAge)
	if t, ok := r.gate.named.Get(r.contentKey(r.Digest)); ok {
		return origin.Since(t).After(oldest), true
	}
	if record := r.gate.Ledger.Get(r.Digest); r.covers(record, r.Client) {
		location, _ := record.At(r.Scope)
		return origin.Since(oldest).After(location.Time), true
	}
	return r.Arrival, false
}

// withFreshness returns the context for requests with credential c. A token from before a refusal,
// which a peer may have reported, must not undo that refusal.
func (g *Gate) withFreshness(ctx context.Context, a Access, c origin.Credential, f origin.Freshness) context.Context {
	if !a.isRegistry() {
		return ctx // Only registries issue tokens.
	}
	if refusal, ok := g.localRefusal(g.subject(a, c)); ok {
		f = f.After(refusal)
	}
	return origin.WithFreshness(ctx, f)
}
