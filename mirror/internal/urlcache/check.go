package urlcache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/httpcache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

// originRequest returns a request with the given headers. Other hosts get no credentials.
func (u *request) originRequest(header http.Header) origin.Request {
	portable := func(name string) bool { return harmless.MatchString(name) || strings.HasPrefix(name, "If-") }
	return origin.Request{Method: u.Method, URL: u.Target.String(), Header: header, Listed: u.cache.Gate.ListsURL, Portable: portable}
}

// validatorFor returns the response with which to make a request to target conditional, if any.
func (u *request) validatorFor(target string) (representation, bool) {
	e := u.latest()
	if e.Target != target && e.hasBody() {
		other, _ := load(u.cache.Records, u.replacedName(e.Variant, target))
		other, _ = u.vet(other)
		for _, known := range u.known {
			if known.Target == target && u.selects(known) && known.time.After(other.time) {
				other = known
			}
		}
		e = other
	}
	return e, e.mayValidate() && !u.lost
}

// A reply is the outcome of a request to the origin.
type reply struct {
	*http.Response
	err      error
	asked    *representation // whose validator the request had
	sent     time.Time
	redirect *http.Request // to which the origin's own response leads, if that is a redirect
}

// send sends the client's request with the given method, and with the best validator in place of
// the client's. ctx also applies to the body.
func (u *request) send(ctx context.Context, method string) reply {
	r := reply{sent: time.Now()}
	q := u.originRequest(u.Header)
	if u.polls {
		q.Header = firstByte(u.Header)
	}
	q.Method, q.Download = method, true // The caller decides how long to wait.
	q.Follow = func(next *http.Request) bool {
		r.redirect = next
		return u.Preheats || !u.cache.documents.Has(link{u.name, targetOf(next)})
	}
	q.Prepare = func(sent *http.Request) {
		r.asked = nil
		if u.hasLedElsewhere(targetOf(sent)) { // The client's copy may be that of another target.
			httpcache.CopyConditions(sent.Header, nil)
		}
		if e, ok := u.validatorFor(targetOf(sent)); ok {
			r.asked = &e
			httpcache.SetCondition(sent.Header, cmp.Or(e.Validator, e.WeakTag), e.Header)
		}
	}
	if u.failure != nil || !u.hasStored() { // Failing at once would gain the client nothing.
		ctx = origin.WithoutBreaker(ctx)
	}
	r.Response, r.err = u.cache.Origin.Do(ctx, q)
	return r
}

// headTimeout is how long a HEAD may take. A slower origin would cost its delay twice after a
// change.
const headTimeout = time.Second

// A server is an origin, or all targets of its redirects, whose URLs may be signed for GET alone.
type server struct {
	host       string
	redirected bool
}

func (u *request) serverOf(e representation) server { return server{u.Target.Host, e.Target != ""} }

// checkHead serves this host's copy if the origin confirms it, and reports whether it has. A GET
// would bring each host a new version from the origin, although a peer may have that.
func (u *request) checkHead() bool {
	u.phase = sentHead
	ctx, cancel := context.WithTimeout(u.Context(), headTimeout)
	defer cancel()
	r := u.send(ctx, http.MethodHead)
	u.noteReply(r)
	switch {
	case r.err == nil:
		r.Body.Close()
	case origin.Unavailable(r.err) && !origin.RejectsHead(r.err):
		u.cache.slowAtHead.Put(u.serverOf(u.latest()), struct{}{})
	case !origin.Missing(r.err) && origin.Status(r.err) != http.StatusUnauthorized:
		u.cache.refusesHead.Put(u.serverOf(u.latest()), struct{}{})
	}
	if r.err != nil || r.asked == nil {
		return false
	}
	confirmed := r.StatusCode == http.StatusNotModified && u.confirms(r.Header, *r.asked)
	if r.StatusCode == http.StatusOK { // The origin ignores conditions, or has another version.
		confirmed = r.asked.hasBodyOf(u.describe(r.Response, r.sent))
	}
	return confirmed && u.serveConfirmed(*r.asked, r.Response, r.sent) == nil
}

// answer responds after a check. It returns an error only if it has written nothing.
func (u *request) answer(r reply) error {
	resp, asked, sent := r.Response, r.asked, r.sent
	if r.err != nil {
		return u.checkFailed(r)
	}
	if resp.StatusCode == http.StatusNotModified && asked != nil {
		resp.Body.Close()
		if u.confirms(resp.Header, *asked) && u.serveConfirmed(*asked, resp, sent) == nil {
			return nil
		}
		u.lost = true
		return u.check(u.answer)
	}
	if targetOf(resp.Request) != "" && resp.StatusCode != http.StatusNotModified && !u.isDownload(r) {
		return u.passDocument(r)
	}
	e := u.describeWhole(r)
	if latest := u.latest(); latest.mayValidate() && latest.hasBodyOf(e) && !u.lost { // The origin ignores conditions.
		if u.serveConfirmed(latest, resp, sent) == nil {
			resp.Body.Close()
			return nil
		}
	}
	return u.receive(resp, e)
}

// describeWhole returns the representation that a reply has, or has a range of. The size of the
// latter is known only if the range is all of it.
func (u *request) describeWhole(r reply) representation {
	whole := u.describe(r.Response, r.sent)
	whole.Ambiguous = u.isAmbiguous(whole)
	if whole.Status != http.StatusPartialContent {
		return whole
	}
	whole.Status, whole.Size = http.StatusOK, -1
	_, size, _ := origin.ContentRange(whole.Header)
	if size > 0 && whole.Header.Get("Content-Range") == fmt.Sprintf("bytes 0-%d/%d", size-1, size) {
		whole.Size = size
	}
	whole.Header.Del("Content-Range")
	return whole
}

// passThrough relays a request for which a check is of no use.
func (u *request) passThrough() error {
	u.cache.unshared.Put(u.name, struct{}{})
	u.endTurn()
	return u.relay()
}

// checkFailed responds after an unsuccessful check, unless that shows an outage.
func (u *request) checkFailed(r reply) error {
	err := r.err
	failure, responded := errors.AsType[*origin.Error](err)
	refusesHead := u.Method == http.MethodHead && responded && failure.Status < http.StatusBadGateway && failure.Status >= http.StatusInternalServerError
	outage := origin.Unavailable(err) && !refusesHead && !errors.Is(err, origin.ErrPrivateAddress)
	switch {
	case outage && (u.hasStored() || r.redirect == nil):
		return err
	case r.redirect != nil: // The client may fare better.
		return u.passRedirect(r)
	case !responded:
		return u.passThrough()
	}
	return u.receive(failure.Response(), representation{Status: failure.Status, time: r.sent})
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
	if resp.StatusCode == http.StatusOK { // It also shows which headers have gone.
		updated.Header = resp.Header
	}
	e := u.describe(updated, sent)
	if e.Status == 0 {
		u.remember(e)
		return origin.ErrUncacheable
	}
	e.Validator, e.WeakTag, e.Digest, e.peer = old.Validator, old.WeakTag, old.Digest, old.peer
	e.Ambiguous = u.isAmbiguous(e)
	if u.hasCredentials() {
		u.CopyHeader(u.w.Header(), http.Header{"Set-Cookie": resp.Header["Set-Cookie"]})
	}
	if e.Digest == "" {
		e.volatile = true
		u.cache.headers.Put(u.name, e)
	}
	return u.serveKnown(e, checked+basis(fmt.Sprint("; fwd-status=", resp.StatusCode)))
}
