package gate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/httpcache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/provenance"
	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

// A request by URL is served in the first of these ways that applies (ADR 99):
//
//	fresh    the origin's headers allow a stored response
//	checked  a HEAD request names the version, which one machine downloads (urlcheck.go)
//	stale    the origin is down
//	relayed  the client's request goes to the origin, and the response may be stored (urlrelay.go)

// urlRequest is one client's request by URL.
type urlRequest struct {
	gate   *Gate
	w      http.ResponseWriter
	r      *http.Request
	target *url.URL
	adjust func(to, from http.Header)
	whole  http.Header // the client's, without ranges and preconditions

	access         Access
	hasCredentials bool
	checked        bool // the origin has answered a check, whatever its answer
	superseded     bool // that answer shows the stored response to be outdated
	// principal stands for the client's credentials and the query, and anonymous for the query.
	principal, anonymous provenance.Principal
}

// impersonal matches the request headers that are known not to be credentials.
var impersonal = regexp.MustCompile(`^(Accept(-Charset|-Encoding|-Language)?|Cache-Control|Pragma|User-Agent|Referer|Priority|Dnt|Te|Via|` +
	`Upgrade-Insecure-Requests|Sec-.*|Git-Protocol|Icy-Metadata|Pacote-.*|Npm-(Auth-Type|Command|In-Ci|Scope|Session)|Traceparent|Tracestate)$`)

// ListsURL reports whether the operator has listed the host of u, with or without its port.
func (g *Gate) ListsURL(u *url.URL) bool { return g.Lists(u.Host) || g.Lists(u.Hostname()) }

// ServeURL responds to r, whose headers are meant for the origin, as target would. It calls adjust
// with the headers for the client and those of the origin. It returns an error only if it has
// written nothing.
func (g *Gate) ServeURL(w http.ResponseWriter, r *http.Request, target *url.URL, adjust func(to, from http.Header)) error {
	u := &urlRequest{gate: g, w: w, r: r, target: target, adjust: adjust, whole: httpcache.Unconditional(r.Header)}
	if err := u.identify(); err != nil {
		return err
	}
	if !u.cacheable() {
		return u.relay(nil)
	}
	stored, ok := g.loadURL(u.resourceName(""))
	if ok && stored.Status == http.StatusOK && u.selects(stored) && stored.fresh(r.Header) && u.serve(stored, fresh) == nil {
		return nil
	}
	if u.checked = g.passes.Has(u.resourceName("")); u.checked {
		return u.relay(nil)
	}
	current, served, err := u.check()
	u.checked = !origin.Unavailable(err)
	switch status := origin.Status(err); {
	case served:
		return nil
	case r.Context().Err() != nil:
		return r.Context().Err()
	case status == http.StatusTooManyRequests || status == http.StatusServiceUnavailable:
		if u.serveStale(false) { // A second request would add to the origin's load.
			return nil
		}
		return err
	case err != nil || current.Status != http.StatusOK:
		return u.relay(nil)
	}
	if u.superseded = ok && u.selects(stored) && !stored.mayEqual(current); u.superseded {
		u.expire(u.resourceName(""))
	}
	return u.serveCurrent(current)
}

// identify derives the client's principal. Any header that may be a credential is part of it.
func (u *urlRequest) identify() error {
	g := u.gate
	u.access = Access{
		Host: u.target.Host, Scope: u.target.Scheme + "://" + u.target.Host + u.target.EscapedPath(),
		Client: origin.Credential{Authorization: u.whole.Get("Authorization")},
	}
	if err := g.identify(u.r.Context(), u.access); err != nil {
		return err
	}
	var others []string
	for name, values := range u.whole {
		if !impersonal.MatchString(name) && (name != "Authorization" || len(values) > 1) {
			others = append(others, name)
		}
	}
	with := func(p provenance.Principal, more string) provenance.Principal {
		if more += u.target.RawQuery; more == "" {
			return p
		}
		return provenance.Principal(responses.Key{Body: more}.For(string(p)).Digest.String())
	}
	u.hasCredentials = len(others) > 0 || !u.access.Client.Anonymous()
	u.principal = with(g.principal(u.access, u.access.Client), httpcache.Hash(u.whole, others))
	u.anonymous = with(g.principal(u.access, origin.Credential{}), "")
	return nil
}

func (u *urlRequest) reads() bool {
	return u.r.Method == http.MethodGet || u.r.Method == http.MethodHead
}

// cacheable reports whether the request may be served from the cache, and its response be stored.
func (u *urlRequest) cacheable() bool {
	return u.reads() && u.r.ContentLength == 0 && u.target.Opaque == "" && !httpcache.NoStore(u.r.Header)
}

// selects reports whether e is the variant that the request selects.
func (u *urlRequest) selects(e representation) bool {
	return e.Variant == httpcache.Variant(u.whole, e.Header)
}

// minSharedLifetime is how long a response without a validator must stay fresh for others to wait.
const minSharedLifetime = 10 * time.Second

// serveCurrent serves the representation that the origin has just confirmed.
func (u *urlRequest) serveCurrent(current representation) error {
	if status, _ := httpcache.Evaluate(u.r, current.Header, current.Validator); status != http.StatusOK || u.r.Method == http.MethodHead {
		if known, ok := u.known(current); ok {
			u.remember(known)
		}
		return u.serve(current, checked)
	}
	v := u.version(current)
	var err error
	switch ranges := u.r.Header.Get("Range"); {
	case v.Known():
		err = cache.ErrKnown
	case ranges != "" && ranges != "bytes=0-" && !u.gate.Cache.Arrives(v): // A few bytes start no download.
		err = u.gate.Cache.FindVersion(u.r.Context(), v)
	case current.Validator != "" && current.Size >= 0:
		err = u.respond(current, missed, func(r *http.Request) error { return u.gate.Cache.ServeVersion(u.w, r, v) })
	case current.Target == "" && (current.Validator != "" || httpcache.Satisfies(u.r.Header, current.Age+minSharedLifetime, current.Lifetime)):
		if err = u.relay(&current); !errors.Is(err, cache.ErrKnown) {
			return err
		}
	default:
		err = origin.ErrUncacheable
	}
	known, ok := u.known(current)
	if ok && errors.Is(err, cache.ErrKnown) {
		err = u.serve(known, checked)
	}
	switch {
	case u.r.Context().Err() != nil:
		return nil
	case err != nil:
		return u.relay(nil)
	case ok:
		u.remember(known)
		u.pinnable(known)
	}
	return nil
}

// known returns the current representation with its digest, if this machine knows that.
func (u *urlRequest) known(current representation) (representation, bool) {
	e, ok := u.gate.loadURL(u.versionName(current))
	if !ok || !u.describes(e, current) {
		return representation{}, false
	}
	if current.Validator == "" {
		e.Checked = true
		return e, true
	}
	current.Digest, current.Size = e.Digest, e.Size
	return current, true
}

// describes reports whether the record of a version may stand for the current representation.
func (u *urlRequest) describes(record, current representation) bool {
	_, err := blobs.ParseDigest(record.Digest)
	if err != nil || record.Status != http.StatusOK || record.Size < 0 || record.identity() != current.identity() {
		return false
	}
	if current.Validator == "" {
		return record.fresh(u.r.Header) && record.mayEqual(current)
	}
	return current.Size < 0 || current.Size == record.Size
}

// version describes the current representation to the cache.
func (u *urlRequest) version(current representation) cache.Version {
	g, name, asked := u.gate, u.versionName(current), time.Now()
	v := cache.Version{
		Name: name, Size: current.Size, Origin: urlSource{u, current}, OriginID: u.target.Host, Kind: urlKind,
		Known: func() bool {
			_, ok := u.known(current)
			return ok
		},
		Done: func(d blobs.Digest, size int64) { u.downloaded(current, d, size) },
	}
	if g.cfg.Private {
		v.Learn = func(record []byte) {
			if e, ok := parseURLRecord(record, asked); ok && u.describes(e, current) && !v.Known() {
				g.storeURL(name, e)
			}
		}
	}
	return v
}

// downloaded records the digest of a representation that this machine has received.
func (u *urlRequest) downloaded(e representation, d blobs.Digest, size int64) {
	e.Digest, e.Size = d.String(), size
	if e.Validator != "" || e.Lifetime > 0 {
		u.gate.storeURL(u.versionName(e), e)
	}
	u.remember(e)
	u.pinnable(e)
}

// A basis is why a response is served, as a parameter of the header Cache-Status (RFC 9211).
type basis string

const (
	fresh   basis = "hit"
	checked basis = "fwd=stale; fwd-status=304"
	missed  basis = "fwd=uri-miss; stored"
	stale   basis = "hit; ttl=-1"
	relayed basis = "fwd=miss"
)

// serve responds with a stored representation.
func (u *urlRequest) serve(e representation, why basis) error {
	return u.respond(e, why, func(r *http.Request) error {
		d, err := blobs.ParseDigest(e.Digest)
		if err != nil {
			return err
		}
		b := cache.Blob{
			Digest: d, Size: e.Size, OriginID: u.target.Host,
			Done: func() { u.recordSource(d, e.time) },
			Wrong: func() { // The origin's validator is not strong, or a peer's record is false.
				u.gate.urls.Remove(responses.Name{Digest: u.versionName(e)})
				u.remember(representation{time: time.Now()})
				u.gate.passes.Put(u.resourceName(""), struct{}{})
			},
		}
		if e.Validator != "" && why != stale {
			b.Origin = urlSource{u, e}
		}
		if !u.gate.cfg.Private {
			b.Allow = isLocal
		}
		u.pinnable(e)
		return u.gate.Cache.Serve(u.w, r, b)
	})
}

// respond sets the headers of e, and calls body unless they are the whole response.
func (u *urlRequest) respond(e representation, why basis, body func(*http.Request) error) error {
	h := u.w.Header()
	before := h.Clone()
	u.setHeader(e.Header, why)
	if why == stale || e.Lifetime > 0 {
		h.Set("Age", strconv.Itoa(int(e.age().Seconds())))
	}
	status, rest := e.Status, u.r
	if status == http.StatusOK {
		status, rest = httpcache.Evaluate(u.r, e.Header, e.Validator)
	}
	if status == http.StatusOK && e.Size >= 0 {
		h.Set("Content-Length", strconv.FormatInt(e.Size, 10))
	}
	if status != http.StatusOK || u.r.Method == http.MethodHead {
		h.Del("Content-Range")
		if status != http.StatusOK {
			h.Del("Content-Encoding")
		}
		u.w.WriteHeader(status)
		return nil
	}
	err := body(rest)
	if err != nil {
		clear(h)
		maps.Copy(h, before)
	}
	return err
}

func (u *urlRequest) setHeader(from http.Header, why basis) {
	h := u.w.Header()
	h["Content-Type"] = nil // which keeps net/http from guessing one
	CopyHeader(h, from)
	status := "tapestry; " + string(why)
	if !u.gate.cfg.Private {
		status += `; detail="open overlay: not shared with other hosts"`
	}
	h.Add("Cache-Status", status)
	u.adjust(h, from)
}

// serveStale serves what is stored in place of an origin that is down, and reports whether it has.
// If only a HEAD has failed, that shows an outage only if the origin has answered checks before.
func (u *urlRequest) serveStale(afterCheck bool) bool {
	g, ctx := u.gate, u.r.Context()
	e, ok := g.recallURL(ctx, u.resourceName(""))
	if ok && e.Status == http.StatusOK && !u.selects(e) {
		e, ok = u.recallVariant(e.Header)
	}
	forbidden := httpcache.MustRevalidate(e.Header) && !e.fresh(nil) && !g.cfg.Origin.Offline
	forbidden = forbidden || (u.superseded && u.r.Header.Get("Range") != "") // It would continue other bytes.
	if !ok || e.Status == 0 || forbidden || !u.selects(e) {
		return false
	}
	if (afterCheck || u.r.Method == http.MethodHead) && !(e.Checked && e.Status == http.StatusOK) {
		return false
	}
	if u.serve(e, stale) != nil { // No host may have that version any more.
		if e, ok = u.serveOlder(e); !ok {
			return false
		}
	}
	g.reportStale(Query{Access: u.access, Key: responses.Key{URL: u.access.Scope}}, Result{Response: responses.Response{Time: e.time}}, cache.ErrUnavailable)
	return true
}

// serveOlder serves this machine's own or pinned version in place of the latest one.
func (u *urlRequest) serveOlder(latest representation) (representation, bool) {
	g, name := u.gate, u.resourceName("")
	own, _ := g.loadURL(name)
	if g.responses.Expired(own.time) {
		own = representation{}
	}
	for _, e := range []representation{own, g.pinnedURL(name)} {
		if e.Status == http.StatusOK && e.Digest != latest.Digest && u.selects(e) && !httpcache.MustRevalidate(e.Header) && u.serve(e, stale) == nil {
			return e, true
		}
	}
	return representation{}, false
}

// recallVariant returns the client's variant of a resource for which the latest response is
// another.
func (u *urlRequest) recallVariant(other http.Header) (representation, bool) {
	for _, coding := range []string{"some", ""} {
		variant := httpcache.Variant(u.whole, http.Header{"Vary": other["Vary"], "Content-Encoding": {coding}})
		if e, ok := u.gate.recallURL(u.r.Context(), u.resourceName(cmp.Or(variant, plainVariant))); ok {
			return e, true
		}
	}
	return representation{}, false
}

// errReplaced reports that the origin no longer has the version that a check has named.
var errReplaced = fmt.Errorf("the file has changed at its origin: %w", origin.ErrNotContent)

// urlSource implements cache.Origin for one version.
type urlSource struct {
	request *urlRequest
	version representation
}

// Open implements cache.Origin.
func (s urlSource) Open(ctx context.Context, from, to int64) (io.ReadCloser, int64, error) {
	q := s.request.originRequest()
	if s.version.Header.Get("Content-Encoding") == "" {
		q.Header = withoutCodings(q.Header)
	}
	q.Verify = func(resp *http.Response) error {
		if e := s.request.describe(resp, time.Now()); e.identity() != s.version.identity() {
			s.request.gate.passes.Put(s.request.resourceName(""), struct{}{}) // HEAD and GET may always differ.
			return errReplaced
		}
		return nil
	}
	d, err := s.request.gate.Origin.Open(ctx, q, from, to, s.version.Size)
	switch {
	case origin.Unavailable(err):
		return nil, 0, fmt.Errorf("%w: %w", cache.ErrUnavailable, err)
	case err != nil:
		return nil, 0, err
	case d.Size != s.version.Size:
		d.Close()
		return nil, 0, errReplaced
	}
	return d, d.Size, nil
}

// originRequest returns a request for all of the resource. Other hosts get no credentials.
func (u *urlRequest) originRequest() origin.Request {
	return origin.Request{Method: http.MethodHead, URL: u.target.String(), Header: u.whole, Listed: u.gate.ListsURL, Portable: impersonal.MatchString}
}
