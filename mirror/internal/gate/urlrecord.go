package gate

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/httpcache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/provenance"
	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

// A representation is what an origin responds with for a URL. It is stored in Gate.urls under up to
// three names: that of its version, that of the URL for one principal, and that of its variant.
type representation struct {
	// Status is 0 if the response may not be stored. Such a record hides earlier ones.
	Status int         `json:"status"`
	Header http.Header `json:"header,omitempty"`
	// Target is where redirects to other hosts have led.
	Target    string `json:"target,omitempty"`
	Validator string `json:"validator,omitempty"`
	Variant   string `json:"variant,omitempty"`
	Size      int64  `json:"size"` // -1 if unknown
	Digest    string `json:"sha256,omitempty"`
	// Age is that at time. Lifetime is 0 if every use needs the origin.
	Age      time.Duration `json:"age,omitempty"`
	Lifetime time.Duration `json:"lifetime,omitempty"`
	// Checked means that the origin has answered a check, so that a failed one shows an outage.
	Checked bool `json:"checked,omitempty"`

	time time.Time // when the request was sent
}

// signed matches a query that grants access, and differs from request to request.
var signed = regexp.MustCompile(`(?i)(^|&)[\w-]*(sig|signature|token|expires)=`)

// describe returns the representation in the response to a request that was sent at time t.
func (u *urlRequest) describe(resp *http.Response, t time.Time) representation {
	if !httpcache.Storable(resp.Header) {
		return representation{time: t}
	}
	e := representation{
		Status: resp.StatusCode, Header: httpcache.EndToEnd(resp.Header), Size: resp.ContentLength, time: t,
		Validator: httpcache.Validator(resp.Header), Variant: httpcache.Variant(u.whole, resp.Header),
	}
	if at := resp.Request; at != nil && at.Response != nil {
		target := url.URL{Scheme: at.URL.Scheme, Host: at.URL.Host, Path: at.URL.Path, RawPath: at.URL.RawPath}
		if !signed.MatchString(at.URL.RawQuery) {
			target.RawQuery = at.URL.RawQuery
		}
		e.Target = target.String()
	}
	if e.Target == "" && !u.hasCredentials && e.Header.Get("Set-Cookie") == "" {
		e.Age, e.Lifetime = httpcache.Freshness(resp.Header)
	}
	if e.Lifetime <= e.Age {
		e.Age, e.Lifetime = 0, 0
	}
	e.Header.Del("Content-Length")
	return e
}

func (e representation) age() time.Duration { return e.Age + time.Since(e.time) }

// fresh reports whether a request accepts e without asking the origin.
func (e representation) fresh(request http.Header) bool {
	return !e.time.After(time.Now()) && httpcache.Satisfies(request, e.age(), e.Lifetime)
}

// identity is equal for two responses for a URL if they have the same bytes, or no validators.
func (e representation) identity() string {
	return fmt.Sprintf("%q", []string{e.Target, e.Validator, e.Variant, e.Header.Get("Content-Encoding")})
}

// mayEqual reports whether nothing shows that e has other bytes than the current representation.
func (e representation) mayEqual(current representation) bool {
	hints := []string{"Etag", "Last-Modified"}
	sameHints := e.Validator != "" || httpcache.Hash(e.Header, hints) == httpcache.Hash(current.Header, hints)
	return e.identity() == current.identity() && sameHints && (current.Size < 0 || current.Size == e.Size)
}

// expire ends the freshness of a record, and of its version.
func (u *urlRequest) expire(name blobs.Digest) {
	e, ok := u.gate.loadURL(name)
	if !ok || e.Lifetime == 0 {
		return
	}
	e.Age, e.Lifetime = 0, 0
	u.gate.storeURL(name, e)
	if e.Validator == "" {
		u.gate.urls.Remove(responses.Name{Digest: u.urlName("VERSION", u.anonymous, e.identity())})
		u.gate.passes.Put(name, struct{}{}) // A peer's record of it would still seem fresh.
	}
}

// urlName returns the name of a record for the URL.
func (u *urlRequest) urlName(kind string, p provenance.Principal, rest string) blobs.Digest {
	return responses.Key{Method: kind, URL: u.target.String(), Body: rest}.For(string(p)).Digest
}

// resourceName returns the name of the latest response to the client, or of that in one variant.
func (u *urlRequest) resourceName(variant string) blobs.Digest {
	return u.urlName("URL", u.principal, variant)
}

func (u *urlRequest) versionName(e representation) blobs.Digest {
	if httpcache.Public(e.Header) {
		return u.urlName("VERSION", u.anonymous, e.identity())
	}
	return u.urlName("VERSION", u.principal, e.identity())
}

func decode(r responses.Response) (e representation, ok bool) {
	if json.Unmarshal(r.Body, &e) != nil || (e.Status != 0 && (e.Status < 200 || e.Status > 599)) {
		return representation{}, false
	}
	e.time = r.Time
	return e, true
}

// loadURL returns a record of this machine.
func (g *Gate) loadURL(name blobs.Digest) (representation, bool) {
	r, _ := g.urls.Get(responses.Name{Digest: name})
	return decode(r)
}

// storeURL persists a record, and offers it to the peers in a private overlay.
func (g *Gate) storeURL(name blobs.Digest, e representation) {
	old, existed := g.loadURL(name)
	e.Header = e.Header.Clone()
	e.Header.Del("Set-Cookie")
	if existed && old.Digest == e.Digest && old.Status == e.Status && sameTerms(old.Header, e.Header) {
		e.Header = old.Header // An unchanged record costs no write.
	}
	body, err := json.Marshal(e)
	if err != nil {
		panic(err) // It has only strings and numbers.
	}
	evicted, err := g.urls.Put(responses.Name{Digest: name}, responses.Response{Status: http.StatusOK, Body: body, Time: e.time})
	if err != nil {
		g.staleLog.Warnw("cannot store a response for a URL", "error", err)
		g.urls.Remove(responses.Name{Digest: name}) // the previous one may no longer be true
	}
	if !g.cfg.Private {
		return
	}
	for _, n := range evicted {
		g.Cache.Withdraw(n.Digest)
	}
	if !existed && err == nil {
		g.Cache.Announce(name)
	}
}

// sameTerms reports whether two responses agree in the headers that a client or the cache acts on.
func sameTerms(a, b http.Header) bool {
	terms := []string{"Cache-Control", "Content-Disposition", "Content-Encoding", "Content-Type", "Etag", "Expires", "Last-Modified", "Location", "Vary"}
	return httpcache.Hash(a, terms) == httpcache.Hash(b, terms)
}

// urlRecord returns a record for a peer.
func (g *Gate) urlRecord(name blobs.Digest) (peerResponse, bool) {
	r, ok := g.urls.Get(responses.Name{Digest: name})
	return peerResponse{r, max(time.Since(r.Time), 0), r.Time, true}, ok
}

// sharedURLs lists the records to announce at the start.
func (g *Gate) sharedURLs() (all []blobs.Digest) {
	if g.cfg.Private {
		for n := range g.urls.Names() {
			all = append(all, n.Digest)
		}
	}
	return all
}

// parseURLRecord parses the record of a peer that was asked at time t or later.
func parseURLRecord(data []byte, asked time.Time) (representation, bool) {
	var r peerResponse
	if json.Unmarshal(data, &r) != nil || r.Age < 0 {
		return representation{}, false
	}
	r.Time = r.localTime(asked)
	return decode(r.Response)
}

// pinnedURL returns a pinned record, or the zero value.
func (g *Gate) pinnedURL(name blobs.Digest) representation {
	r, _ := g.pinned.Get(responses.Name{Digest: name})
	e, _ := decode(r)
	return e
}

// recallURL returns the record that applies in an outage: the latest of this machine and its peers,
// or else the pinned one.
func (g *Gate) recallURL(ctx context.Context, name blobs.Digest) (best representation, found bool) {
	best, found = g.loadURL(name)
	pinned := g.pinnedURL(name)
	isPinned := pinned.Status != 0
	if g.cfg.Private {
		timeout := peerTimeout
		if found || isPinned {
			timeout = recheckTimeout
		}
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		asked := time.Now()
		for _, data := range g.Cache.AskPeers(ctx, name, urlKind) {
			if e, ok := parseURLRecord(data, asked); ok && (!found || e.time.After(best.time)) {
				best, found = e, true
			}
		}
	}
	if found && (best.Status != http.StatusOK || best.fresh(nil) || !g.responses.Expired(best.time)) {
		return best, true
	}
	return pinned, isPinned
}

// plainVariant names the variant that no request header selects, if the origin has others.
const plainVariant = "plain"

// resourceNames returns the names under which e is the latest response to the client.
func (u *urlRequest) resourceNames(e representation) []blobs.Digest {
	names := []blobs.Digest{u.resourceName("")}
	if e.Variant != "" || e.Header.Get("Vary") != "" {
		names = append(names, u.resourceName(cmp.Or(e.Variant, plainVariant)))
	}
	return names
}

// remember stores e as the latest response to the client.
func (u *urlRequest) remember(e representation) {
	g := u.gate
	names := u.resourceNames(e)
	for _, name := range names {
		g.storeURL(name, e)
	}
	if d, err := blobs.ParseDigest(e.Digest); err == nil {
		u.recordSource(d, e.time)
	}
	if e.Status == 0 || e.Status >= http.StatusBadRequest {
		g.pinned.Remove(responses.Name{Digest: names[0]})
	}
}

// recordSource records the provenance of a blob. In an open overlay it is never public, because
// strangers have no use for it, and the origin may be in a private network.
func (u *urlRequest) recordSource(d blobs.Digest, t time.Time) {
	grant := provenance.Grant{Origin: u.access.Scope, Scope: u.access.Scope, Principal: u.principal, Time: t}
	if !u.gate.cfg.Private {
		grant.Principal = nobody
	}
	u.gate.merge(d, provenance.Record{Grants: []provenance.Grant{grant}})
}

// pinnable adds the records of e to the trail of the request, unless they depend on credentials.
func (u *urlRequest) pinnable(e representation) {
	if t, ok := u.r.Context().Value(trailKey{}).(*Trail); ok && !u.hasCredentials {
		for _, name := range u.resourceNames(e) {
			t.add(responses.Name{Digest: name})
		}
	}
}
