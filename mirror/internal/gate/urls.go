package gate

import (
	"cmp"
	"context"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/provenance"
	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

// urlGate implements urlcache.Gate.
type urlGate struct{ *Gate }

// ListsURL reports whether the operator has listed the host of u. An entry without a port means
// the usual one of the scheme.
func (g *Gate) ListsURL(u *url.URL) bool { return matchesURL(g.cfg.Origins, u) }

// named returns a function like ListsURL for the patterns that have no wildcard before the port.
func named(patterns []string) func(*url.URL) bool {
	exact := slices.DeleteFunc(slices.Clone(patterns), func(pattern string) bool {
		_, err := origin.ParseHost(strings.TrimSuffix(pattern, ":*"))
		return err != nil
	})
	return func(u *url.URL) bool { return matchesURL(exact, u) }
}

// NotAnOrigin follows the name of a host in a refusal.
const NotAnOrigin = " is not among the mirror's origins; its operator can add it with --mirror-origin"

// Unlisted explains the refusal of a host for which ListsURL is false.
func Unlisted(host string) string {
	return host + NotAnOrigin + " " + host
}

func matchesURL(patterns []string, u *url.URL) bool {
	usual := map[string]string{"http": "80", "https": "443"}[u.Scheme]
	host := net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), usual))
	for _, pattern := range patterns {
		if _, _, err := net.SplitHostPort(pattern); err != nil {
			pattern += ":" + usual
		}
		if matchesHost([]string{pattern}, host) {
			return true
		}
	}
	return false
}

func (g urlGate) Identify(ctx context.Context, host, authorization string) (provenance.Principal, error) {
	a := Access{Host: host, Client: origin.Credential{Authorization: authorization}}
	if err := g.identify(ctx, a); err != nil {
		return nobody, err
	}
	return g.principal(a, a.Client), nil
}

// Grant makes no blob public in an open overlay, because strangers have no use for it, and the
// origin may be in a private network.
func (g urlGate) Grant(d blobs.Digest, grant provenance.Grant) {
	if !g.cfg.Private {
		grant.Principal = nobody
	}
	g.merge(d, provenance.Record{Grants: []provenance.Grant{grant}})
}

func (g urlGate) HasGrant(scope string, p provenance.Principal) bool {
	return g.Ledger.HasGrant(scope, p)
}

func (g urlGate) Revoke(scope string, p provenance.Principal, t time.Time) {
	g.suspend(subject{scope, p}, t)
}

func (g urlGate) NoteUse(ctx context.Context, name responses.Name) {
	if t, ok := ctx.Value(trailKey{}).(*Trail); ok {
		t.add(name)
	}
}

func (g urlGate) NoteStale(host, url string, from time.Time) {
	g.reportStale(Query{Host: host, Key: responses.Key{URL: url}}, Result{Time: from}, cache.ErrUnavailable)
}

// sharedURLs lists the records to announce at the start.
func (g *Gate) sharedURLs() (all []blobs.Digest) {
	for n := range g.urls.Names() {
		if g.cfg.Private && !n.Private {
			all = append(all, n.Digest)
		}
	}
	return all
}
