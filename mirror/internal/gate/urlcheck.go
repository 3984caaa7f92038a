package gate

import (
	"context"
	"net/http"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/httpcache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

// A check is a HEAD request that names the current version of a URL. Clients share one only if it
// is sent after they have arrived, because an earlier one may name a version that has been replaced
// since. Those that arrive during a check therefore share the next.

// passTTL is how long requests for a URL are relayed without a check, after one was of no use.
const passTTL = time.Minute

// negotiating are the request headers in which the clients of one check agree.
var negotiating = []string{"Accept", "Accept-Encoding", "Accept-Language", "Cache-Control", "Pragma"}

type checkKey struct {
	resource blobs.Digest
	headers  string
}

// A checkTurn is the latest check for a key.
type checkTurn struct {
	call *call[representation]
	sent bool
}

// check returns the current representation, without its digest. Its status is 0 if it cannot be
// cached. If the origin is down, check may serve a stored response instead.
func (u *urlRequest) check() (current representation, served bool, err error) {
	fallback := func() bool { return u.serveStale(true) }
	c, own := u.joinCheck()
	current, served, err = c.await(u.r.Context(), u.staleTimeout(), fallback)
	personal := current.Header.Get("Set-Cookie") != "" || !u.selects(current)
	if served || err != nil || own || current.Status != http.StatusOK || !personal {
		return current, served, err
	}
	return start(u.gate, u.target.Host, 0, u.sendCheck).await(u.r.Context(), u.staleTimeout(), fallback)
}

// slowGrace takes the place of grace for a URL whose origin is known to be slow.
const slowGrace = 30 * time.Second

// staleTimeout returns how long the client waits for the origin before it gets a stale response.
func (u *urlRequest) staleTimeout() time.Duration {
	if u.gate.slow.Has(u.resourceName("")) {
		return slowGrace
	}
	return grace
}

// noteDelay keeps an origin that is slow from being taken for down again.
func (u *urlRequest) noteDelay(sent time.Time, err error) {
	if time.Since(sent) >= grace && !origin.Unavailable(err) {
		u.gate.slow.Put(u.resourceName(""), struct{}{})
	}
}

// joinCheck returns a check that has not been sent yet, and reports whether it is the client's own.
func (u *urlRequest) joinCheck() (_ *call[representation], own bool) {
	g, key := u.gate, checkKey{u.resourceName(""), httpcache.Hash(u.whole, negotiating)}
	g.mu.Lock()
	defer g.mu.Unlock()
	previous, turn := g.checks[key], new(checkTurn)
	if previous != nil && !previous.sent && previous.call.join() {
		return previous.call, false
	}
	var busy <-chan struct{}
	if previous != nil {
		busy = previous.call.done
	}
	g.checks[key] = turn
	turn.call = start(g, u.target.Host, 0, func(ctx context.Context) (representation, error) {
		if busy != nil {
			select {
			case <-busy:
			case <-time.After(joinWindow):
			}
		}
		g.mu.Lock()
		turn.sent = true
		g.mu.Unlock()
		current, err := u.sendCheck(ctx)
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.checks[key] == turn {
			delete(g.checks, key)
		}
		return current, err
	})
	return turn.call, true
}

func (u *urlRequest) sendCheck(ctx context.Context) (representation, error) {
	g, sent := u.gate, time.Now()
	resp, err := g.Origin.Do(ctx, u.originRequest())
	u.noteDelay(sent, err)
	switch {
	case origin.RejectsHead(err):
		g.passes.Put(u.resourceName(""), struct{}{})
		return representation{}, nil
	case origin.Denied(err), origin.Missing(err):
		return representation{}, nil // The method may be the cause, so only a GET is believed.
	case err != nil:
		return representation{}, err
	}
	resp.Body.Close()
	current := u.describe(resp, sent)
	useless := func() bool {
		return current.Status == http.StatusOK && current.Validator == "" && current.Lifetime == 0
	}
	hasHints := current.Header.Get("Etag")+current.Header.Get("Last-Modified") != ""
	if useless() && hasHints && current.Header.Get("Content-Encoding") != "" {
		// A server that compresses on the fly has a strong validator only for the plain file.
		q := u.originRequest()
		q.Header = withoutCodings(q.Header)
		if resp, err := g.Origin.Do(ctx, q); err == nil {
			resp.Body.Close()
			current = u.describe(resp, sent)
		}
	}
	if current.Checked = true; useless() {
		if !hasHints { // Otherwise the file may only be too new.
			g.passes.Put(u.resourceName(""), struct{}{})
		}
		return representation{}, nil
	}
	if current.Target != "" && hasRelativeLinks(current.Header) {
		return representation{}, nil // The client must see the redirect to resolve them.
	}
	return current, nil
}

func withoutCodings(h http.Header) http.Header {
	h = h.Clone()
	h.Del("Accept-Encoding")
	return h
}

func hasRelativeLinks(h http.Header) bool {
	media := strings.ToLower(h.Get("Content-Type"))
	return origin.IsWebPage(h) || strings.Contains(media, "mpegurl") || strings.Contains(media, "dash+xml")
}

// refused records that the origin has refused the client, or no longer has the resource.
func (u *urlRequest) refused(e representation) {
	g := u.gate
	stored, _ := g.loadURL(u.resourceName(""))
	u.remember(e)
	if stored.Status == http.StatusOK && u.principal == g.principal(u.access, u.access.Client) {
		g.suspend(g.subject(u.access, u.access.Client), e.time) // Its grant also applies to requests by digest.
	}
}
