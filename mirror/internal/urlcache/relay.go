package urlcache

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/httpcache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

// relayBuffer is how many bytes of a relayed response are read at once.
const relayBuffer = 64 << 10

var errNotStored = errors.New("the response is not stored")

// relay sends the client's own request to the origin, and streams the response. It follows no
// redirect.
func (u *request) relay() error {
	reads := u.Method == http.MethodGet || u.Method == http.MethodHead
	q := &http.Request{Method: u.Method, URL: u.Target, Header: u.Header, ContentLength: u.ContentLength}
	if q.ContentLength != 0 {
		q.Body = u.Body
	}
	sent := time.Now()
	resp, err := origin.Forwarder{Client: u.cache.Origin, Identified: reads}.RoundTrip(q.WithContext(u.Context()))
	if err != nil {
		return err
	}
	if !reads && resp.StatusCode < http.StatusBadRequest {
		u.cache.expire(u.name)
		u.cache.expire(u.nameOf(resourceRecord, u.anonymous, ""))
	}
	if decide(u.situation(representation{})) != passThrough {
		u.note(u.describe(resp, sent))
	}
	return u.stream(resp, nil)
}

// note records a response without a body to store.
func (u *request) note(e representation) {
	stored, existed := load(u.cache.Records, u.name)
	switch failure := (&origin.Error{Status: e.Status}); {
	case u.Method != http.MethodGet: // The method may be the cause.
	case origin.Missing(failure), origin.Denied(failure):
		u.remember(representation{Status: e.Status, time: e.time})
		if stored.Status == http.StatusOK && u.principal == u.client {
			u.cache.Gate.Revoke(u.scope(), u.client, e.time) // Its grant also applies to requests by digest.
		}
	case e.Header.Get("Location") != "" && e.Status/100 == 3 && (stored.Target == "" || stored.Status != http.StatusOK):
		u.remember(e)
	case existed && e.Status == 0:
		u.remember(e)
	}
}

// receive responds with the origin's response to a check, and stores it if it can.
func (u *request) receive(resp *http.Response, e representation) error {
	c := u.cache
	if e.Status == 0 || (e.Status == http.StatusOK && !e.isReusable()) {
		c.unshared.Put(u.name, struct{}{})
	}
	if !u.hasCredentials && (e.isReusable() || e.Status == http.StatusNotFound) {
		resp.Header.Del("Set-Cookie") // A client that returns it has a credential, and so a cache of its own.
	}
	if e.Status != http.StatusOK {
		u.note(e)
		u.endTurn()
		return u.stream(resp, nil)
	}
	partial := resp.StatusCode != http.StatusOK || u.Method != http.MethodGet
	if e.volatile = true; !partial || u.latest().hasBody() { // It has replaced that one.
		c.headers.Put(u.name, e)
	}
	if partial {
		return u.stream(resp, nil)
	}
	if status, _ := httpcache.Evaluate(u.Request.Request, e.Header, e.Validator); status != http.StatusOK {
		resp.Body.Close()
		return u.respond(e, relayed, nil)
	}
	if e.isResumable() && e.Size > cache.SmallBlob && isWhole(u.Header) {
		from := &source{request: u, version: e}
		from.begun.Store(resp)
		err := u.serveVersion(e, from)
		switch resp = from.begun.Swap(nil); {
		case err == nil:
			return nil
		case resp == nil:
			return u.passThrough()
		}
	}
	var copier *cache.Copier
	// If only the end of the connection ends the body, a crash would look the same.
	if resp.ContentLength >= 0 || resp.ProtoMajor > 1 || len(resp.TransferEncoding) > 0 {
		copier = c.Blobs.BeginCopy(resp.ContentLength, func(d blobs.Digest, size int64) { u.downloaded(e, d, size) })
	}
	if copier == nil || !e.isReusable() {
		u.endTurn()
	}
	return u.stream(resp, copier)
}

// stream passes a response to the client, and to copier unless that is nil. It stores the blob
// before it sends the last bytes.
func (u *request) stream(resp *http.Response, copier *cache.Copier) error {
	why := relayed
	defer copier.End(errNotStored)
	defer resp.Body.Close()
	defer context.AfterFunc(u.Context(), func() { resp.Body.Close() })()
	if handled, err := u.explainRefusal(resp.StatusCode); handled {
		return err
	}
	if copier != nil {
		why = missed
	}
	u.setHeader(httpcache.EndToEnd(resp.Header), why)
	u.w.WriteHeader(resp.StatusCode)
	flusher := http.NewResponseController(u.w)
	if resp.ContentLength < 0 {
		_ = flusher.Flush() // The client's absence shows in Write.
	}
	var total int64
	for buf := make([]byte, min(uint64(resp.ContentLength), relayBuffer-1)+1); ; {
		n, err := resp.Body.Read(buf)
		total += int64(n)
		u.cache.OriginBytes.Add(float64(n))
		u.cache.Blobs.CountServed(u.Request.Request, int64(n))
		if !copier.Write(buf[:n]) || err == io.EOF || total == resp.ContentLength {
			copier.End(nil)
			u.endTurn()
		}
		if _, gone := u.w.Write(buf[:n]); err == io.EOF || gone != nil || u.Context().Err() != nil {
			return nil
		}
		if err != nil {
			panic(http.ErrAbortHandler) // or the client would take a part for the whole
		}
		_ = flusher.Flush() // as above
	}
}
