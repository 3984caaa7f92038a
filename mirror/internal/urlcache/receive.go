package urlcache

import (
	"net/http"
	"regexp"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/httpcache"
)

// A treatment is what becomes of the origin's response to a check.
type treatment int

const (
	noteStatus treatment = iota // it is no success, or may not be stored
	relayPart                   // it has no body, or only a range
	dropBody                    // the client's preconditions make the body needless
	shareBody                   // other hosts can follow its download
	storeBody                   // they get the body once it is complete
)

// treat chooses the treatment of a response with the given status, which e describes.
func treat(r *http.Request, status int, e representation) treatment {
	wanted, _ := e.evaluate(r)
	switch {
	case e.Status != http.StatusOK:
		return noteStatus
	case (status != http.StatusOK && e.Size < 0) || r.Method != http.MethodGet:
		return relayPart
	case wanted != http.StatusOK:
		return dropBody
	case e.isFollowable() && isWhole(r.Header):
		return shareBody
	}
	return storeBody
}

// receive responds with the origin's response to a check, and stores it if it can.
func (u *request) receive(resp *http.Response, e representation) error {
	c := u.cache
	if e.Status == 0 || (e.Status == http.StatusOK && !e.isReusable()) {
		c.unshared.Put(u.name, struct{}{})
	}
	if !u.hasCredentials() && (e.isReusable() || e.Status == http.StatusNotFound || u.isPublicIndex(resp)) {
		resp.Header.Del("Set-Cookie") // A client that returns it has a credential, and so a cache of its own.
	}
	how := treat(u.Request.Request, resp.StatusCode, e)
	if how == noteStatus {
		u.note(e)
		u.endTurn()
		return u.stream(resp, nil)
	}
	if u.Method == http.MethodHead {
		u.noteHead(e)
	}
	e.volatile, e.slow = true, time.Since(e.time) > headTimeout
	if how != relayPart || u.latest().hasBody() { // It has replaced that one.
		c.headers.Put(u.name, e)
	}
	switch how {
	case relayPart:
		return u.stream(resp, nil)
	case dropBody:
		resp.Body.Close()
		return u.respond(e, relayed, nil)
	case shareBody:
		return u.shareBody(resp, e)
	}
	return u.storeBody(resp, e)
}

// returnsCookies matches the package managers that keep cookies. None signs in with one.
var returnsCookies = regexp.MustCompile(`^(pip|Poetry|pdm|conda|Apache-Maven|Gradle)/`)

// isPublicIndex reports whether a package manager gets a success that only its cookie, such as that
// of a load balancer, keeps from being stored. A query may have a token that has signed it in.
func (u *request) isPublicIndex(resp *http.Response) bool {
	header := resp.Header.Clone()
	header.Del("Set-Cookie")
	return resp.StatusCode == http.StatusOK && u.Target.RawQuery == "" && returnsCookies.MatchString(u.UserAgent()) && httpcache.Storable(header)
}

// shareBody serves the body of resp as a version, which another host may already be downloading.
func (u *request) shareBody(resp *http.Response, e representation) error {
	from := &source{request: u, version: e}
	from.begun.Store(resp)
	err := u.serveVersion(e, from, missed)
	unused := from.begun.Swap(nil)
	switch {
	case err == nil:
		return nil
	case unused == nil:
		return u.passThrough()
	}
	return u.storeBody(unused, e)
}

// storeBody streams the body of resp to the client, and to the cache.
func (u *request) storeBody(resp *http.Response, e representation) error {
	var copier *cache.Copier
	// If only the end of the connection ends the body, a crash would look the same.
	if resp.ContentLength >= 0 || resp.ProtoMajor > 1 || len(resp.TransferEncoding) > 0 {
		copier = u.cache.Blobs.BeginCopy(resp.ContentLength, func(d blobs.Digest, size int64) { u.downloaded(e, d, size) })
	}
	if copier == nil || !e.isReusable() {
		u.endTurn()
	}
	return u.stream(resp, copier)
}
