package gate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

// Query is a request with a small response, which is stored for outages.
type Query struct {
	Access
	Key responses.Key
	// Fetch gets the response from the origin.
	Fetch func(context.Context, origin.Credential) (responses.Response, error)
	// Redacted, if not nil, reports whether a client with credentials would get more than this
	// anonymous response.
	Redacted func(responses.Response) bool
	// Derive, if not nil, returns more responses that follow from a success or a 404.
	Derive func(responses.Response) map[responses.Key]responses.Response
	// Recall, if not nil, finds the response during an outage. The default looks up Key.
	Recall func(Lookup) (Result, bool)
}

// Lookup returns the latest stored response that the client of a query may have.
type Lookup func(responses.Key) (Result, bool)

// Result is the response to a query. It is shared and must not be modified.
type Result struct {
	responses.Response
	// Credential is the one that the origin has accepted.
	Credential origin.Credential
	// Stale means that the response is a stored one.
	Stale bool
	// legacy means that a release without provenance stored it.
	legacy bool
}

// Consent returns the origin's consent that r implies.
func (r Result) Consent() Consent {
	return Consent{Credential: r.Credential, Time: r.Time, stale: r.Stale, legacy: r.legacy}
}

// ErrStored marks an *origin.Error that is a stored response.
var ErrStored = errors.New("stored response")

type queryKey struct {
	responses.Key
	client origin.Credential
}

// Resolve returns the origin's response to q or, if the origin is unavailable or slow, the latest
// stored one. An unsuccessful response is an *origin.Error.
func (g *Gate) Resolve(ctx context.Context, q Query) (Result, error) {
	var stored Result
	result, stale, err := await(ctx, g, q.Host, g.startQuery(q), func() (ok bool) {
		lookup := func(key responses.Key) (Result, bool) { return g.lookup(ctx, q.Access, key) }
		if q.Recall != nil {
			stored, ok = q.Recall(lookup)
		} else {
			stored, ok = lookup(q.Key)
		}
		return ok
	})
	if !stale {
		return result, err
	}
	logger.Infow("origin is unavailable; using a stored response", "url", q.Key.URL, "from", stored.Time, "error", err)
	if stored.Status >= 400 {
		return Result{}, fmt.Errorf("%w: %w", ErrStored, &origin.Error{Status: stored.Status, Header: stored.Header, Text: stored.Body})
	}
	return stored, nil
}

// startQuery sends q to the origin, or joins an identical query in flight.
func (g *Gate) startQuery(q Query) *call[Result] {
	g.mu.Lock()
	defer g.mu.Unlock()
	key := queryKey{q.Key, q.Client}
	if c, ok := g.queries[key]; ok {
		return c
	}
	c, started := start(g, q.Host, func(ctx context.Context) (result Result, err error) {
		defer func() {
			g.mu.Lock()
			defer g.mu.Unlock()
			delete(g.queries, key)
		}()
		result.Credential, err = g.negotiate(q.Access, func(c origin.Credential, last bool) (err error) {
			result.Response, err = g.fetch(ctx, q, c, last)
			return err
		})
		return result, err
	})
	if started {
		g.queries[key] = c
	}
	return c
}

// fetch sends q with one credential and stores the response.
func (g *Gate) fetch(ctx context.Context, q Query, c origin.Credential, last bool) (responses.Response, error) {
	sent := time.Now()
	r, err := q.Fetch(ctx, c)
	switch e, _ := errors.AsType[*origin.Error](err); {
	case origin.Missing(err):
		r = responses.Response{Status: e.Status, Header: e.Header, Body: e.Text}
	case origin.Denied(err):
		g.discard(q.Key.For(string(g.principal(q.Access, c))))
		return r, err
	case err != nil:
		return r, err
	case !last && c.Anonymous() && q.Redacted != nil && q.Redacted(r):
		return r, errRedacted
	}
	r.Time = sent
	principal := string(g.principal(q.Access, c))
	g.store(q.Key.For(principal), r)
	if q.Derive != nil {
		for key, derived := range q.Derive(r) {
			if derived.Time = sent; key != q.Key {
				g.store(key.For(principal), derived)
			}
		}
	}
	return r, err
}

// maxBody is the size limit of a stored response.
const maxBody = 16 << 20

// Send sends a request and reads its response. A web page is origin.ErrNotContent, and a large
// response origin.ErrUncacheable.
func (g *Gate) Send(ctx context.Context, q origin.Request) (responses.Response, error) {
	resp, err := g.Origin.Do(ctx, q)
	if err != nil {
		return responses.Response{}, err
	}
	defer resp.Body.Close()
	r := responses.Response{Status: resp.StatusCode, Header: resp.Header, URL: resp.Request.URL.String()}
	switch {
	case r.Status < 300 && origin.IsWebPage(r.Header):
		return r, origin.NotContent(q, resp)
	case q.Method == http.MethodHead:
		return r, nil
	case resp.ContentLength > maxBody:
		return r, origin.ErrUncacheable
	}
	if r.Body, err = io.ReadAll(io.LimitReader(resp.Body, maxBody+1)); err == nil && len(r.Body) > maxBody {
		err = origin.ErrUncacheable
	}
	return r, err
}

// Stored returns the response that this machine has stored for key and credential c.
func (g *Gate) Stored(a Access, c origin.Credential, key responses.Key) (responses.Response, bool) {
	return g.responses.Get(key.For(string(g.principal(a, c))))
}

// Renew stores r again, because the origin has confirmed it with another result.
func (g *Gate) Renew(a Access, confirmation Result, key responses.Key, r responses.Response) {
	if r.Time = confirmation.Time; !confirmation.Stale {
		g.store(key.For(string(g.principal(a, confirmation.Credential))), r)
	}
}

// OnPeers reports whether a peer has stored a response for key and credential c.
func (g *Gate) OnPeers(ctx context.Context, a Access, c origin.Credential, key responses.Key) bool {
	name := key.For(string(g.principal(a, c)))
	return g.shares(name) && g.Cache.OnPeers(ctx, name.Digest)
}

// Import stores a response for everyone that does not come from an origin. A response with status 0
// removes the stored one.
func (g *Gate) Import(key responses.Key, r responses.Response) {
	if r.Time = time.Now(); r.Status == 0 {
		g.discard(key.For(""))
	} else {
		g.store(key.For(""), r)
	}
}
