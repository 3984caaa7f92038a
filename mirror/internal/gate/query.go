package gate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/provenance"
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
	// Series, if not empty, names what several queries resolve alike, such as a branch. Once one
	// has given up on the origin, those that follow it closely do not wait either.
	Series string
	// Conclusive, if not nil, reports whether a client with this success may read the whole scope.
	// By default, that holds for every success.
	Conclusive func(responses.Response) bool
	// OpensInner, if not nil, reports whether an anonymous success also admits to the inner scopes.
	OpensInner func(responses.Response) bool
	// Edition, if not nil, names the immutable set to which a response belongs, such as a commit,
	// or returns "". EditionIsPublic then asks the origin whether everyone may read all of that
	// set.
	Edition         func(responses.Response) string
	EditionIsPublic func(ctx context.Context, edition string) bool
}

func (q Query) conclusive(r responses.Response) bool {
	return !q.Auxiliary && r.Status < http.StatusBadRequest && (q.Conclusive == nil || q.Conclusive(r))
}

func (q Query) edition(r responses.Response) string {
	if q.Edition == nil {
		return ""
	}
	return q.Edition(r)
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
	// migrated means that release 0.2.0, which kept no provenance, stored it (migrate_cache.go).
	migrated bool
	// public is when an anonymous request has had the same result, if Credential is not anonymous.
	public      time.Time
	classifying <-chan struct{} // closed when public can be set; may be nil
}

func (r Result) success() bool { return r.Status < http.StatusBadRequest }

// Consent returns the origin's consent that r implies.
func (r Result) Consent() Consent {
	return Consent{Credential: r.Credential, Time: r.Time, stale: r.Stale, migrated: r.migrated, public: r.public}
}

// ErrStored marks an *origin.Error that is a stored response.
var ErrStored = errors.New("stored response")

type queryKey struct {
	responses.Key
	client origin.Credential
}

type seriesKey struct {
	clientKey
	name string
}

// Resolve returns the origin's response to q or, if the origin is unavailable or slow to respond to
// q, the latest stored one. An unsuccessful response is an *origin.Error.
func (g *Gate) Resolve(ctx context.Context, q Query) (Result, error) {
	r, err := g.resolve(ctx, q)
	if err == nil {
		g.addToTrail(ctx, q, r)
	}
	return r, err
}

func (g *Gate) resolve(ctx context.Context, q Query) (Result, error) {
	if err := g.identify(ctx, q.Access); err != nil {
		return Result{}, err
	}
	var stored Result
	var found bool
	recall := func(failure error) bool {
		stored, found = g.recall(ctx, q, failure)
		return found || g.needsLogin(ctx, q.Access)
	}
	staleAfter := g.staleAfter(q.Access)
	if g.stale.Has(q.series()) {
		staleAfter = 0
	}
	c := g.queries.join(g, queryKey{q.Key, q.Client}, q.Host, len(q.Key.Body), func(ctx context.Context) (Result, error) { return g.ask(ctx, q) })
	result, stale, err := c.await(ctx, staleAfter, recall)
	if found && staleAfter > 0 && errors.Is(err, origin.ErrUnreachable) {
		// Other requests have failed, but this one has not been sent.
		c = start(g, q.Host, len(q.Key.Body), func(ctx context.Context) (Result, error) { return g.ask(origin.WithoutBreaker(ctx), q) })
		result, stale, err = c.await(ctx, staleAfter, func(failure error) bool { return !origin.Throttled(failure) || recall(failure) })
	}
	if stale && c.finished() && !origin.Unavailable(c.err) { // during the search for a stored response
		return g.classified(ctx, q, c.result), c.err
	}
	switch {
	case !stale:
		return g.classified(ctx, q, result), err
	case !found:
		return Result{}, g.askForLogin(q.Host, err)
	case q.Series != "" && staleAfter > 0 && err == nil:
		g.stale.Put(q.series(), struct{}{})
	}
	g.reportStale(q, stored, cmp.Or(err, origin.ErrTimeout))
	if !stored.success() {
		return Result{}, fmt.Errorf("%w: %w", ErrStored, &origin.Error{Status: stored.Status, Header: stored.Header, Text: stored.Body})
	}
	return stored, nil
}

func (q Query) series() seriesKey {
	return seriesKey{q.clientKey(), q.Series}
}

func (g *Gate) reportStale(q Query, r Result, cause error) {
	g.cfg.Stale(q.Host)
	log := g.staleLog.Warnw
	if g.cfg.Origin.Offline {
		log = logger.Infow
	}
	url, _, _ := strings.Cut(q.Key.URL, "?")
	log("origin is unavailable; using a stored response, which may be stale", "url", url, "from", r.Time, "error", fmt.Sprintf("%.200s", cause))
}

func (g *Gate) recall(ctx context.Context, q Query, failure error) (Result, bool) {
	lookup := func(key responses.Key) (Result, bool) { return g.lookup(ctx, q.Access, key, failure) }
	if q.Recall != nil {
		return q.Recall(lookup)
	}
	return lookup(q.Key)
}

// classified returns r with the result of its classification.
func (g *Gate) classified(ctx context.Context, q Query, r Result) Result {
	if r.classifying == nil {
		return r
	}
	awaitClassification(ctx, r.classifying)
	for _, name := range []string{q.edition(r.Response), fingerprint(q.Key, r.Response)} {
		if t, ok := g.publicSince(q.Access, name); ok {
			r.public = t
		}
	}
	return r
}

// ask sends q to the origin, and records what its response shows.
func (g *Gate) ask(ctx context.Context, q Query) (r Result, err error) {
	ctx = origin.WithFreshness(ctx, q.Arrival)
	r.Credential, err = g.negotiate(q.Access, func(c origin.Credential) (err error) {
		r.Response, err = g.fetch(ctx, q, c)
		return err
	})
	if !origin.Unavailable(err) {
		g.stale.Remove(q.series())
	}
	answered := err == nil || (isPlainlyMissing(err) && !r.success())
	if !r.Credential.Anonymous() && answered {
		r.classifying = g.classifyResult(q, r)
	}
	return r, err
}

// fetch sends q with one credential and stores the response.
func (g *Gate) fetch(ctx context.Context, q Query, c origin.Credential) (responses.Response, error) {
	s := g.subject(q.Access, c)
	sent := time.Now()
	r, err := q.Fetch(ctx, c)
	r.Time = sent
	switch e, _ := errors.AsType[*origin.Error](err); {
	case origin.Denied(err), origin.Hidden(err):
		if q.Auxiliary { // its refusal suspends nobody
			g.discard(s.nameOf(q.Key))
		}
		return r, err
	case origin.Missing(err):
		g.refuseIfHidden(ctx, q, c)
		r = responses.Response{Status: e.Status, Header: e.Header, Body: e.Text, Time: sent}
	case err != nil:
		return r, err
	case c.Anonymous() && q.Redacted != nil && q.Redacted(r) && len(g.candidates(q.Access)) > 1:
		return r, errRedacted
	}
	if _, public := g.publicSince(q.Access, q.edition(r)); public {
		g.keep(q, r, g.anonymous(q.Access).Principal)
	} else {
		g.keep(q, r, g.audience(q.Access, c, r)...)
	}
	if c.Anonymous() && q.conclusive(r) {
		g.admit(s, sent)
		if q.OpensInner != nil && q.OpensInner(r) {
			for _, scope := range q.Inner {
				g.admit(subject{scope, s.Principal}, sent)
			}
		}
	}
	return r, err
}

// audience returns the principals for which a response to credential c is stored. A stranger's 404
// says nothing about what readers get.
func (g *Gate) audience(a Access, c origin.Credential, r responses.Response) []provenance.Principal {
	s := g.subject(a, c)
	failedForStranger := func() bool { return r.Status >= http.StatusBadRequest && !g.admittedHere(s, ever) }
	if c.Anonymous() || a.Auxiliary || failedForStranger() {
		return []provenance.Principal{s.Principal}
	}
	return []provenance.Principal{s.Principal, readers}
}

// keep stores a response to q, and those that follow from it.
func (g *Gate) keep(q Query, r responses.Response, audience ...provenance.Principal) {
	all := map[responses.Key]responses.Response{}
	if q.Derive != nil {
		maps.Copy(all, q.Derive(r))
	}
	all[q.Key] = r
	var wg sync.WaitGroup // each write waits for the disk
	for key, each := range all {
		each.Time = r.Time
		for _, p := range audience {
			wg.Go(func() { g.store(key.URL, key.For(string(p)), each) })
		}
	}
	wg.Wait()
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

// Sender returns a [Query.Fetch] that sends q with the credential that it is given.
func (g *Gate) Sender(q origin.Request) func(context.Context, origin.Credential) (responses.Response, error) {
	return func(ctx context.Context, c origin.Credential) (responses.Response, error) {
		q := q
		q.Credential = c
		return g.Send(ctx, q)
	}
}

// storedNames returns the names under which the response to credential c may have been stored.
func (g *Gate) storedNames(a Access, c origin.Credential, key responses.Key) []responses.Name {
	anonymous := g.anonymous(a).nameOf(key)
	if c.Anonymous() {
		return []responses.Name{anonymous}
	}
	return []responses.Name{key.For(string(readers)), anonymous}
}

// Stored returns a response that this machine has stored for key. Unless c is anonymous, it may be
// another client's, so the origin must confirm it before the client gets it.
func (g *Gate) Stored(a Access, c origin.Credential, key responses.Key) (responses.Response, bool) {
	for _, name := range g.storedNames(a, c, key) {
		if r, ok := g.responses.Get(name); ok {
			return r, true
		}
	}
	return responses.Response{}, false
}

// Renew stores r again, because the origin has confirmed it with another result.
func (g *Gate) Renew(a Access, confirmation Result, key responses.Key, r responses.Response) {
	if confirmation.Stale {
		return
	}
	c := confirmation.Credential
	if !confirmation.public.IsZero() {
		c = origin.Credential{}
	}
	r.Time = confirmation.Time
	g.keep(Query{Key: key}, r, g.audience(a, c, r)...)
}

// Seen reports whether this machine has stored a success for key, or else a peer any response.
func (g *Gate) Seen(ctx context.Context, a Access, key responses.Key) bool {
	candidates := g.candidates(a)
	c := candidates[len(candidates)-1]
	if r, ok := g.Stored(a, c, key); ok {
		return r.Status == http.StatusOK
	}
	return slices.ContainsFunc(g.storedNames(a, c, key), func(n responses.Name) bool {
		return g.shares(n) && g.Cache.OnPeers(ctx, n.Digest)
	})
}

// Import stores a response for everyone that does not come from an origin. A response with status 0
// removes the stored one.
func (g *Gate) Import(key responses.Key, r responses.Response) {
	if r.Time = time.Now(); r.Status == 0 {
		g.discard(key.For(""))
	} else {
		g.store(key.URL, key.For(""), r)
	}
}
