package gate

import (
	"errors"
	"net/http"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/provenance"
	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

var (
	// errRedacted makes negotiate try the next credential, because the response lacks something.
	errRedacted = errors.New("the anonymous response is incomplete")
	// errUnconfirmed marks a success that might be a sign-in page. negotiate accepts it from the last
	// credential or in a scope that is known to be public, and draws no conclusions from it.
	errUnconfirmed = errors.New("the response has no digest")
)

// negotiate calls try with one credential after another until the origin accepts one, which it
// returns. It tries an anonymous request first, because only that shows whether content is public.
func (g *Gate) negotiate(a Access, try func(c origin.Credential, last bool) error) (c origin.Credential, err error) {
	candidates := g.Origin.Candidates(a.Host, a.Client)
	public, known := g.public.Get(a.Scope)
	if len(candidates) > 1 && (a.Personal || known && !public) {
		candidates = candidates[1:]
	}
	for i := range candidates {
		c = candidates[i]
		err = try(c, i == len(candidates)-1)
		switch {
		case errors.Is(err, errUnconfirmed):
			if public || i == len(candidates)-1 {
				return c, nil
			}
		case err == nil && a.Auxiliary:
			return c, nil
		case err == nil:
			if c.Anonymous() || i > 0 {
				g.public.Put(a.Scope, c.Anonymous())
			}
			g.discard(refusalKey(a.Scope).For(string(g.principal(a, c))))
			return c, nil
		case origin.Denied(err), origin.Hidden(err), isSignIn(err) && !c.Anonymous():
			if !a.Auxiliary {
				g.revoke(a, c)
			}
		case origin.Missing(err):
			if c.Anonymous() && (public || isDefinite(err)) {
				return c, err // otherwise the origin may be hiding a private repository
			}
		case origin.Status(err) == http.StatusTooManyRequests, errors.Is(err, origin.ErrNotContent), errors.Is(err, errRedacted),
			errors.Is(err, origin.ErrRedirected) && !origin.Unavailable(err):
		default:
			return c, err
		}
	}
	return c, err
}

// isSignIn reports whether err is a redirect to a page. A page in place of the content is more
// likely to announce maintenance.
func isSignIn(err error) bool {
	return errors.Is(err, origin.ErrNotContent) && errors.Is(err, origin.ErrRedirected)
}

// isDefinite reports whether a hub's 404 comes from within a repository that the client may read.
func isDefinite(err error) bool {
	e, _ := errors.AsType[*origin.Error](err)
	return e != nil && e.Header.Get("X-Repo-Commit") != ""
}

// refusalKey is the key under which the latest refusal in a scope is stored.
func refusalKey(scope string) responses.Key { return responses.Key{Method: "REFUSAL", URL: scope} }

// revoke records that the origin has refused credential c, so that no outage restores its access.
func (g *Gate) revoke(a Access, c origin.Credential) {
	p := g.principal(a, c)
	for _, scope := range append([]string{a.Scope}, a.Inner...) {
		g.store(refusalKey(scope).For(string(p)), responses.Refusal(time.Now()))
		for _, d := range g.Ledger.Revoke(scope, p) {
			if p == provenance.Everyone {
				g.Cache.Reannounce(d)
			}
		}
	}
}

// refusedHere reports whether this machine has seen p refused in scope, and not admitted since.
func (g *Gate) refusedHere(scope string, p provenance.Principal) bool {
	_, refused := g.responses.Get(refusalKey(scope).For(string(p)))
	return refused
}
