package gate

import (
	"context"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/provenance"
)

// Some registries refuse with the same 404 that they send for deleted content. If a credential gets
// a 404 for content that has existed, an anonymous request shows how the registry refuses.

// missingTimeout bounds that request. The client waits for it.
const missingTimeout = 2 * time.Second

func isExplicitRefusal(err error) bool {
	return origin.Denied(err) || origin.Hidden(err) || isSignIn(err)
}

// wasPublic reports whether the latest decision about anonymous requests is an admission.
func (g *Gate) wasPublic(a Access) bool {
	return g.admittedHere(g.anonymous(a), ever)
}

// refuseIfHidden suspends credential c if its 404 for q may be a refusal.
func (g *Gate) refuseIfHidden(ctx context.Context, q Query, c origin.Credential) {
	if c.Anonymous() || q.Auxiliary || !q.isRegistry() || g.wasPublic(q.Access) {
		return
	}
	if earlier, ok := g.latest(ctx, q.Scope, q.Key.For(string(readers)), recheckTimeout); !ok || !earlier.success() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, missingTimeout)
	defer cancel()
	if _, err := q.Fetch(ctx, origin.Credential{}); !isExplicitRefusal(err) {
		g.refuse(q.Access, c)
	}
}

// recordMissing records a 404 for the blob to credential c, as a deletion or as a refusal.
func (r *request) recordMissing(ctx context.Context, c origin.Credential) {
	g := r.gate
	if c.Anonymous() || !r.isRegistry() {
		r.markGone(c)
		return
	}
	located := func(record provenance.Record) bool { return record.In(r.Scope) }
	if !located(g.Ledger.Get(r.Digest)) && !slices.ContainsFunc(r.peerRecords(ctx), located) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, missingTimeout)
	defer cancel()
	_, err := r.probe(ctx, origin.Credential{})
	if isPlainlyMissing(err) {
		r.markGone(origin.Credential{})
	}
	if isExplicitRefusal(err) || (err != nil && g.wasPublic(r.Access)) {
		r.markGone(c)
	} else {
		g.refuse(r.Access, c)
	}
}

// markGone records that the origin has reported the blob missing to credential c. To a stranger, it
// may say that of everything.
func (r *request) markGone(c origin.Credential) {
	g := r.gate
	s := g.subject(r.Access, c)
	record := g.Ledger.Get(r.Digest)
	own := func(grant provenance.Grant) bool { return subjectOf(grant) == s }
	if slices.ContainsFunc(record.Grants, own) || (record.In(r.Scope) && g.admittedHere(s, ever)) {
		g.Ledger.MarkGone(r.Digest, r.Scope)
		g.reannounce([]blobs.Digest{r.Digest})
	}
}
