package gate

import (
	"errors"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

var (
	// errRedacted makes negotiate try the next credential, because the response lacks something.
	errRedacted = errors.New("the anonymous response is incomplete")
	// errUnconfirmed marks a success that might be a sign-in page. negotiate accepts it from the last
	// credential or in a scope that is known to be public, and draws no conclusions from it.
	errUnconfirmed = errors.New("the response has no digest")
)

// candidates returns the credentials that a request may use. The first is anonymous.
func (g *Gate) candidates(a Access) []origin.Credential {
	all := g.Origin.Candidates(a.Host, a.Repository.Name, a.Client)
	if !slices.Contains(all, a.Own) {
		all = append(all, a.Own)
	}
	return slices.DeleteFunc(all, func(c origin.Credential) bool {
		return a.ClientOnly && !c.Anonymous() && c != a.Client
	})
}

// credentials returns those to try, in order: the client's, as in a direct request; none; and the
// mirror's own.
func (g *Gate) credentials(a Access) []origin.Credential {
	all := g.candidates(a)
	anonymous, named := all[0], all[1:]
	switch {
	case len(named) == 0:
		return all
	case a.Personal:
		return named
	case g.refusedHere(g.subject(a, anonymous), time.Now().Add(-hintTTL)):
		return append(named, anonymous)
	case named[0] == a.Client:
		return slices.Insert(named, 1, anonymous)
	}
	return all
}

// negotiate calls try with one credential after another until the origin accepts one, which it
// returns. It records refusals. If all attempts fail, it returns the last one with credentials.
func (g *Gate) negotiate(a Access, try func(origin.Credential) error) (origin.Credential, error) {
	var unconfirmed bool
	used, err := g.tryEach(a, g.credentials(a), func(c origin.Credential) error {
		err := try(c)
		unconfirmed = unconfirmed || (c == a.Client && errors.Is(err, errUnconfirmed))
		return err
	})
	if err != nil && unconfirmed { // the mirror's credentials have done worse than the client's
		return g.tryEach(a, []origin.Credential{a.Client}, try)
	}
	return used, err
}

func (g *Gate) tryEach(a Access, all []origin.Credential, try func(origin.Credential) error) (used origin.Credential, failure error) {
	for i, c := range all {
		last := !slices.ContainsFunc(all[i+1:], func(c origin.Credential) bool { return !c.Anonymous() })
		err := try(c)
		if i == 0 || !c.Anonymous() {
			used, failure = c, err
		}
		switch {
		case err == nil, errors.Is(err, errUnconfirmed) && (last || g.isPublic(a)), errors.Is(err, errRedacted) && last:
			g.markServed(a, c)
			return c, nil
		case origin.Denied(err), origin.Hidden(err), isSignIn(err) && !c.Anonymous():
			if !a.Auxiliary {
				g.refuse(a, c)
			}
		case origin.Missing(err):
			lastCredential := last && !c.Anonymous()
			if lastCredential || isDefinite(err) || g.isPublic(a) {
				return c, err // otherwise the origin may be hiding a private repository
			}
		case !dependsOnCredential(err):
			return used, failure
		}
	}
	return used, failure
}

// dependsOnCredential reports whether a request that was not refused may work with another
// credential.
func dependsOnCredential(err error) bool {
	redirected := errors.Is(err, origin.ErrRedirected) && !origin.Unavailable(err)
	return origin.Throttled(err) || redirected || errors.Is(err, origin.ErrNotContent) ||
		errors.Is(err, errRedacted) || errors.Is(err, errUnconfirmed)
}

// isPlainlyMissing reports whether the origin lacks a resource, and does not hide its repository.
func isPlainlyMissing(err error) bool { return origin.Missing(err) && !origin.Hidden(err) }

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
