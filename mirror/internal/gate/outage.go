package gate

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"

	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/provenance"
	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

// allowInOutage reports whether earlier decisions of origins let the client have a copy.
func (r *request) allowInOutage(ctx context.Context, c candidate) bool {
	here, _ := r.gate.Ledger.Get(r.Digest).At(r.Scope)
	if there, _ := c.At(r.Scope); here.Gone && !there.Time.After(here.Time) {
		return false
	}
	if r.entitled(ctx, c.Record) || r.allowUnrecorded(ctx, c) {
		return true
	}
	if c.Peer && r.entitled(ctx, r.gate.Ledger.Get(r.Digest)) {
		return true
	}
	for _, record := range r.peerRecords(ctx) {
		if r.entitled(ctx, record) {
			r.gate.merge(r.Digest, record)
			return true
		}
	}
	return false
}

// entitled reports whether the client has a grant for the blob, or the blob is in a scope that the
// client may read.
func (r *request) entitled(ctx context.Context, record provenance.Record) bool {
	g := r.gate
	credentials := g.candidates(r.Access)
	for _, grant := range slices.Backward(record.Grants) {
		if r.holds(ctx, credentials, grant) {
			return true
		}
	}
	for _, grant := range record.Dormant {
		s := subjectOf(grant)
		if r.holds(ctx, credentials, grant) && g.restoredAfter(ctx, s, g.latestRefusal(ctx, s)) {
			return true
		}
	}
	location, ok := record.At(r.Scope)
	if !ok || location.Gone || r.PlainFile {
		return false
	}
	return (location.Public && g.admitted(ctx, subject{r.Scope, provenance.Everyone})) || r.anyReader(ctx, credentials)
}

func (r *request) anyReader(ctx context.Context, credentials []origin.Credential) bool {
	return !r.throttled.Load() && slices.ContainsFunc(credentials, func(c origin.Credential) bool { return r.gate.isReader(ctx, r.Access, c) })
}

// holds reports whether a grant is in force, and for everyone or one of these credentials. It may
// be from another scope.
func (r *request) holds(ctx context.Context, credentials []origin.Credential, grant provenance.Grant) bool {
	g := r.gate
	if grant.Principal != provenance.Everyone {
		own := slices.ContainsFunc(credentials, func(c origin.Credential) bool { return g.principal(r.Access, c) == grant.Principal })
		if !own || grant.Origin != r.originID() || g.responses.Expired(grant.Time) {
			return false
		}
	} else if !r.reaches(grant) {
		return false
	}
	if grant.Scope == "" {
		return !g.suspended(ctx, g.anonymous(r.Access), ever) || r.anyReader(ctx, credentials)
	}
	return !g.suspended(ctx, subjectOf(grant), grant.Time)
}

// allowUnrecorded covers the copies whose record does not entitle the client.
func (r *request) allowUnrecorded(ctx context.Context, c candidate) bool {
	g := r.gate
	credentials := g.candidates(r.Access)
	pending := c.Pending != nil && c.Pending.Principal != nobody
	namedByHub := r.recalled.Exact && r.Trusted
	unattributed := !c.Known() && !pending
	switch {
	case namedByHub && (c.From(r.originID()) || unattributed):
		return true // the hub has named this digest, in a response that the client may have
	case pending:
		return c.Pending.Origin == r.originID() && r.holds(ctx, credentials, *c.Pending)
	case c.Known():
		return false
	case g.cfg.Origin.Offline, r.recalled.migrated:
		return true // in a release without provenance, a tag vouched for all parts of its image
	}
	partialInOpenOverlay := c.Partial && !g.cfg.Private && c.Pending != nil
	return (c.exposed || partialInOpenOverlay) && !r.refused(ctx, credentials)
}

// refused reports whether the origin has refused all of these credentials in the request's scope.
func (r *request) refused(ctx context.Context, credentials []origin.Credential) bool {
	return !slices.ContainsFunc(credentials, func(c origin.Credential) bool {
		return !r.gate.suspended(ctx, r.gate.subject(r.Access, c), ever)
	})
}

// readers is the principal of the responses that all readers of a scope may have. A response may be
// stored under an Authorization header (migrate_cache.go), so this must be no valid header value.
const readers provenance.Principal = "readers\n"

// lookup returns the latest stored response for key that the client may have after the origin's
// failure. A success for one of its credentials outranks a 404 for another, because origins hide
// private repositories that way.
func (g *Gate) lookup(ctx context.Context, a Access, key responses.Key, failure error) (best Result, found bool) {
	candidates := g.candidates(a)
	if a.Personal && len(candidates) > 1 {
		candidates = candidates[1:]
	}
	own := make([]Result, len(candidates))
	shared := make([]Result, len(candidates))
	var wg sync.WaitGroup
	for i, c := range candidates {
		wg.Go(func() { own[i] = g.lookupOwn(ctx, a, c, key) })
		if !origin.Throttled(failure) {
			wg.Go(func() { shared[i] = g.lookupShared(ctx, a, c, key) })
		}
	}
	wg.Wait()
	for i, r := range own {
		if shared[i].Time.After(r.Time) {
			r = shared[i]
		}
		if r.Status == 0 {
			continue
		}
		r.Credential = candidates[i]
		r.Stale = true
		if !found || r.outranks(best) {
			best, found = r, true
		}
	}
	return best, found
}

// outranks reports whether r is the only success of the two, or else is later than other.
func (r Result) outranks(other Result) bool {
	if r.success() != other.success() {
		return r.success()
	}
	return r.Time.After(other.Time)
}

// lookupOwn returns the latest response to credential c, or the zero value.
func (g *Gate) lookupOwn(ctx context.Context, a Access, c origin.Credential, key responses.Key) Result {
	s := g.subject(a, c)
	r, ok := g.latestOrPinned(ctx, a.Scope, s.nameOf(key), peerTimeout)
	if !ok {
		r, ok = g.lookupByHeader(c, key)
	}
	if !ok || g.suspended(ctx, s, r.Time) {
		return Result{}
	}
	return r
}

// lookupShared returns the latest response to any reader of the scope if credential c is one, and
// otherwise the zero value.
func (g *Gate) lookupShared(ctx context.Context, a Access, c origin.Credential, key responses.Key) (best Result) {
	if !g.isReader(ctx, a, c) {
		return Result{}
	}
	if r, ok := g.latestOrPinned(ctx, a.Scope, key.For(string(readers)), peerTimeout); ok {
		best = r
	}
	// The scope may have been public since.
	if r, ok := g.latestOrPinned(ctx, a.Scope, key.For(string(provenance.Everyone)), recheckTimeout); ok && r.success() && r.Time.After(best.Time) {
		best = r
	}
	return best
}

// ErrLogin reports that the origin is unavailable, and has refused anonymous requests before.
var ErrLogin = errors.New("the origin is unavailable, and the repository requires credentials")

// needsLogin reports whether a client for which nothing is stored should be asked for credentials.
func (g *Gate) needsLogin(ctx context.Context, a Access) bool {
	return a.Unchallenged && len(g.candidates(a)) == 1 && g.suspended(ctx, g.subject(a, a.Client), ever)
}

// askForLogin returns ErrLogin, and counts the origin's failure that it hides from the client.
func (g *Gate) askForLogin(host string, failure error) error {
	g.cfg.Failed(host, cmp.Or(http.StatusText(origin.Status(failure)), "no answer"))
	return ErrLogin
}
