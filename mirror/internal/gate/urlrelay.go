package gate

import (
	"context"
	"crypto/rand"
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
// redirect. If current is not nil, relay first lets one machine fetch that representation, and
// returns cache.ErrKnown if another has.
func (u *urlRequest) relay(current *representation) error {
	g := u.gate
	var e representation // what the response turns out to be
	begin := func(v cache.Version) (*cache.Copier, error) {
		v.Done = func(d blobs.Digest, size int64) { u.downloaded(e, d, size) }
		return g.Cache.BeginCopy(u.r.Context(), v)
	}
	var copier *cache.Copier
	if current != nil {
		var err error
		if copier, err = begin(u.version(*current)); errors.Is(err, cache.ErrKnown) {
			return err
		}
	}
	tee := &tee{copier}
	defer tee.end(errNotStored)
	ctx, cancel := context.WithCancel(u.r.Context())
	defer cancel()
	sent := time.Now()
	resp, served, err := u.send(ctx)
	if served || err != nil {
		return err
	}
	defer resp.Body.Close()
	e = u.describe(resp, sent)
	e.Checked = u.checked
	if !u.note(resp, e) {
		tee.end(errNotStored)
	} else if tee.copier == nil {
		v := cache.Version{Known: func() bool { return false }}
		rand.Read(v.Name[:])
		tee.copier, _ = begin(v) // Without one, the response only passes through.
	}
	u.setHeader(httpcache.EndToEnd(resp.Header), relayed)
	u.w.WriteHeader(resp.StatusCode)
	u.copyBody(resp, tee)
	return nil
}

// send sends the client's request. If the origin is down, it may serve a stored response instead.
func (u *urlRequest) send(ctx context.Context) (resp *http.Response, served bool, err error) {
	q := &http.Request{Method: u.r.Method, URL: u.target, Header: u.r.Header, ContentLength: u.r.ContentLength}
	if q.ContentLength != 0 {
		q.Body = u.r.Body
	}
	transport := origin.Forwarder{Client: u.gate.Origin, Identified: u.reads()}
	if !u.cacheable() {
		resp, err = transport.RoundTrip(q.WithContext(ctx))
		return resp, false, err
	}
	// The request outlasts a client that gets a stale response, to show whether the origin is only
	// slow.
	c := &call[*http.Response]{waiters: 1, done: make(chan struct{}), shed: func() bool { return true }}
	detached, cancel := context.WithCancel(context.WithoutCancel(ctx))
	go func() {
		defer close(c.done)
		sent := time.Now()
		if c.result, c.err = transport.RoundTrip(q.WithContext(detached)); c.err == nil {
			c.err = &origin.Error{Status: c.result.StatusCode}
			context.AfterFunc(ctx, func() { c.result.Body.Close() })
		}
		u.noteDelay(sent, c.err)
		context.AfterFunc(ctx, cancel)
	}()
	timeout := u.staleTimeout()
	if u.superseded {
		timeout = slowGrace
	}
	resp, served, err = c.await(ctx, timeout, func() bool { return u.serveStale(false) })
	if served && !c.finished() {
		limit, stop := context.WithTimeout(u.gate.group.Context(), slowGrace)
		context.AfterFunc(limit, cancel)
		context.AfterFunc(detached, stop)
	} else {
		context.AfterFunc(ctx, cancel)
	}
	if resp != nil || served {
		err = nil
	}
	return resp, served, err
}

// note records what a relayed response shows, and reports whether its body is to be stored.
func (u *urlRequest) note(resp *http.Response, e representation) bool {
	status := resp.StatusCode
	stored, existed := u.gate.loadURL(u.resourceName(""))
	switch failure := (&origin.Error{Status: status}); {
	case !u.reads() && status < http.StatusBadRequest:
		u.expire(u.resourceName(""))
		u.expire(u.urlName("URL", u.anonymous, ""))
	case u.r.Method != http.MethodGet || !u.cacheable():
	case status == http.StatusOK && e.Status != 0:
		// If only the end of the connection ends the body, a crash would look the same.
		return resp.ContentLength >= 0 || resp.ProtoMajor > 1 || len(resp.TransferEncoding) > 0
	case origin.Missing(failure), origin.Denied(failure):
		u.refused(representation{Status: status, Checked: e.Checked, time: e.time})
	case resp.Header.Get("Location") != "" && e.Status/100 == 3 && (stored.Target == "" || stored.Status != http.StatusOK):
		u.remember(e)
	case existed && e.Status == 0 && status < http.StatusBadRequest:
		u.remember(e)
	}
	return false
}

// copyBody streams a response to the client. It stores the blob before it sends the last bytes.
func (u *urlRequest) copyBody(resp *http.Response, tee *tee) {
	meter, flusher := u.gate.cfg.Cache.Meter, http.NewResponseController(u.w)
	if resp.ContentLength < 0 {
		_ = flusher.Flush() // The client's absence shows in Write.
	} else if tee.copier != nil {
		tee.fail(tee.copier.SetSize(resp.ContentLength))
	}
	var total int64
	for buf := make([]byte, relayBuffer); ; {
		n, err := resp.Body.Read(buf)
		total += int64(n)
		meter.Origin.Add(float64(n))
		u.gate.Cache.CountServed(u.r, int64(n))
		if tee.write(buf[:n]); err == io.EOF || total == resp.ContentLength {
			tee.end(nil)
		}
		if _, gone := u.w.Write(buf[:n]); err == io.EOF || gone != nil || u.r.Context().Err() != nil {
			return
		}
		if err != nil {
			panic(http.ErrAbortHandler) // or the client would take a part for the whole
		}
		_ = flusher.Flush() // as above
	}
}

// A tee copies a response into the cache until that fails. The client is not affected.
type tee struct{ copier *cache.Copier }

func (t *tee) write(p []byte) {
	if t.copier != nil {
		_, err := t.copier.Write(p)
		t.fail(err)
	}
}

func (t *tee) fail(err error) {
	if err != nil {
		t.end(err)
	}
}

func (t *tee) end(failure error) {
	if t.copier != nil {
		t.copier.End(failure)
		t.copier = nil
	}
}
