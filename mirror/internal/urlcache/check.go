package urlcache

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/httpcache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

// turnTimeout is how long a client waits for the turn of another, here or on another host.
const turnTimeout = 5 * time.Second

// awaitTurn takes the turn for the resource, or waits for the end of the current one.
func (u *request) awaitTurn() {
	own := make(chan struct{})
	other, taken := u.cache.turns.LoadOrStore(u.name, own)
	if taken {
		select {
		case <-other.(chan struct{}):
		case <-u.Context().Done():
		case <-time.After(turnTimeout - time.Since(u.arrived)):
			u.hadTurn, u.awaitedElected = true, true
		}
	} else {
		u.turn, u.hadTurn = own, true
	}
	u.recall()
}

func (u *request) endTurn() {
	if u.turn != nil {
		u.cache.turns.Delete(u.name)
		close(u.turn)
		u.turn = nil
	}
}

// awaitElected learns the result of the elected host, unless that is this one.
func (u *request) awaitElected() {
	u.awaitedElected = true
	holder, mine := u.cache.Blobs.Elect(u.Context(), u.name)
	for asked := time.Now(); !mine && time.Since(u.arrived) < turnTimeout; asked = time.Now() {
		learn := u.learner(false)
		record, _ := u.cache.Blobs.AwaitRecord(u.Context(), holder, u.name, AwaitedKind) // A stalled holder fails at once next time.
		if learn(holder, record) || time.Since(asked) < awaitTimeout {
			return
		}
	}
}

// originRequest returns a request with the given headers. Other hosts get no credentials.
func (u *request) originRequest(header http.Header) origin.Request {
	portable := func(name string) bool { return impersonal.MatchString(name) || strings.HasPrefix(name, "If-") }
	return origin.Request{Method: u.Method, URL: u.Target.String(), Header: header, Listed: u.cache.Gate.ListsURL, Portable: portable}
}

// validatorFor returns the response with which to make a request to target conditional, if any.
func (u *request) validatorFor(target string) (representation, bool) {
	e := u.latest()
	if e.Target != target && e.hasBody() {
		other, _ := load(u.cache.Records, u.replacedName(e.Variant, target))
		for _, known := range u.known {
			if known.Target == target && u.selects(known) && known.time.After(other.time) {
				other = known
			}
		}
		e = other
	}
	return e, e.mayValidate() && !u.lost
}

// send sends the client's request, with the best validator in place of the client's. It returns
// the response to which that belongs. The body outlasts the client.
func (u *request) send() (resp *http.Response, asked *representation, err error) {
	q := u.originRequest(u.Header)
	q.Prepare = func(r *http.Request) {
		asked = nil
		httpcache.CopyConditions(r.Header, u.Header)
		if e, ok := u.validatorFor(targetOf(r)); ok {
			asked = &e
			httpcache.SetCondition(r.Header, cmp.Or(e.Validator, e.WeakTag), e.Header)
		}
	}
	ctx, cancel := context.WithCancel(context.Background()) // Closing the body frees the request.
	defer context.AfterFunc(u.cache.ctx, cancel)()
	// If a stored response can stand in, a failure must show even if the client gives up first.
	if pinned, _ := load(u.cache.Pinned, u.name); len(u.known) == 0 && !pinned.hasBody() && u.withheld == nil {
		defer context.AfterFunc(u.Context(), cancel)()
		ctx, q.Download = origin.WithoutBreaker(ctx), true
	}
	resp, err = u.cache.Origin.Do(ctx, q)
	return resp, asked, err
}

// check asks the origin, and responds. It returns an error only if it has written nothing.
func (u *request) check() error {
	sent := time.Now()
	resp, asked, err := u.send()
	if err != nil {
		return u.checkFailed(err, sent)
	}
	if resp.StatusCode == http.StatusNotModified && asked != nil {
		resp.Body.Close()
		if u.confirms(resp.Header, *asked) && u.serveConfirmed(*asked, resp, sent) == nil {
			return nil
		}
		u.lost = true
		return u.check()
	}
	e := u.describe(resp, sent)
	if e.Target != "" && hasRelativeLinks(e.Header) { // The client must see the redirect to resolve them.
		resp.Body.Close()
		return u.passThrough()
	}
	if e.Status == http.StatusPartialContent {
		e.Status, e.Size = http.StatusOK, -1
	}
	if latest := u.latest(); latest.mayValidate() && latest.hasBodyOf(e) && !u.lost { // The origin ignores conditions.
		if u.serveConfirmed(latest, resp, sent) == nil {
			resp.Body.Close()
			return nil
		}
	}
	return u.receive(resp, e)
}

// passThrough relays a request for which a check is of no use.
func (u *request) passThrough() error {
	u.cache.unshared.Put(u.name, struct{}{})
	u.endTurn()
	return u.relay()
}

// checkFailed responds after an unsuccessful check, unless that shows an outage.
func (u *request) checkFailed(err error, sent time.Time) error {
	failure, responded := errors.AsType[*origin.Error](err)
	refusesHead := u.Method == http.MethodHead && responded && failure.Status < http.StatusBadGateway && failure.Status >= http.StatusInternalServerError
	outage := origin.Unavailable(err) && !refusesHead && !errors.Is(err, origin.ErrPrivateAddress)
	switch {
	case outage && (len(u.known) > 0 || !errors.Is(err, origin.ErrRedirected)):
		return err
	case !responded, errors.Is(err, origin.ErrRedirected): // The client may fare better.
		return u.passThrough()
	}
	return u.receive(failure.Response(), representation{Status: failure.Status, time: sent})
}

// confirms reports whether a 304 is about the stored response. Some servers also send one for a
// file with an earlier date, and name that only in the response to a HEAD.
func (u *request) confirms(notModified http.Header, stored representation) bool {
	name := "Etag"
	if stored.Header.Get(name) == "" {
		name = "Last-Modified"
	}
	if name != "Etag" && notModified.Get(name) == "" {
		q := u.originRequest(u.whole)
		q.Method = http.MethodHead
		if resp, err := u.cache.Origin.Do(u.Context(), q); err == nil {
			resp.Body.Close()
			notModified = resp.Header
		}
	}
	value := strings.TrimPrefix(notModified.Get(name), "W/")
	return value == "" || value == strings.TrimPrefix(stored.Header.Get(name), "W/")
}

// serveConfirmed serves a stored response that the origin has confirmed with resp.
func (u *request) serveConfirmed(old representation, resp *http.Response, sent time.Time) error {
	updated := &http.Response{StatusCode: http.StatusOK, Header: httpcache.Update(old.Header, resp.Header), ContentLength: old.Size, Request: resp.Request}
	e := u.describe(updated, sent)
	if e.Status == 0 {
		u.remember(e)
		return origin.ErrUncacheable
	}
	e.Validator, e.WeakTag, e.Digest, e.peer = old.Validator, old.WeakTag, old.Digest, old.peer
	if u.hasCredentials {
		u.CopyHeader(u.w.Header(), http.Header{"Set-Cookie": resp.Header["Set-Cookie"]})
	}
	if e.Digest == "" {
		e.volatile = true
		u.cache.headers.Put(u.name, e)
	}
	return u.serveKnown(e, check)
}

func hasRelativeLinks(h http.Header) bool {
	media := strings.ToLower(h.Get("Content-Type"))
	return origin.IsWebPage(h) || strings.Contains(media, "mpegurl") || strings.Contains(media, "dash+xml")
}
