package stores

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/httpcheck"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// A store may have evicted an object since it has announced it. Before a redirect, its daemon
// therefore asks it for that object. The response overrules what the check has found for others.

const (
	presenceTTL = 2 * time.Second
	// presenceWait is how long a redirect waits for a store. After one has been slower, none waits
	// until the store has answered in time again.
	presenceWait = 250 * time.Millisecond
	// maxPresenceRequests is the number of requests in flight to one store.
	maxPresenceRequests = 32
	maxPresences        = 4096
)

// A probe is a test in the background whose result is reused.
type probe struct {
	began  time.Time
	done   chan struct{}
	failed bool // valid once done is closed
}

func newProbe() *probe { return &probe{began: time.Now(), done: make(chan struct{})} }

// await waits for the result until the probe has run for the given time.
func (p *probe) await(ctx context.Context, limit time.Duration) (failed, known bool) {
	select {
	case <-p.done:
	case <-time.After(limit - time.Since(p.began)):
	case <-ctx.Done():
	}
	select {
	case <-p.done:
		return p.failed, true
	default:
		return false, false
	}
}

// A presence is a probe for one object. It has failed if the store cannot deliver the object.
type presence struct {
	*probe
	healthy   bool      // the store's state when the probe began
	ended     time.Time // zero while it is in flight; guarded by presences.mu
	confirmed bool      // the store has shown that it can; valid once done is closed
}

// presences holds what one store has said about single objects.
type presences struct {
	mu       sync.Mutex
	probes   map[string]*presence // by name
	inFlight int
	slow     bool
}

// askFor asks the store for an object, unless it has just been asked. It returns nil if the store
// cannot tell. A store of hashes that has served none yet may hide them from the daemon, unless it
// reports a missing one with a redirect to a daemon.
func (m *monitor) askFor(group *job.Group, dial dialFunc, g idspace.ID, name string) *presence {
	trouble := m.health()
	healthy := trouble == nil
	if m.objectURL == "" || name == "" || (!healthy && !errors.Is(trouble, errNoSample)) {
		return nil
	}
	if path, err := ParsePath(name); IsPath(name) && (err != nil || path.GUID() != g) {
		return nil
	}
	if !IsPath(name) && !m.set.samples.isProven(m.objectURL) && m.fallbackPage.Load() != daemonPage {
		return nil
	}
	ps := &m.presences
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if p := ps.probes[name]; p != nil && p.healthy == healthy && (p.ended.IsZero() || time.Since(p.ended) < presenceTTL) {
		return p
	}
	if ps.inFlight == maxPresenceRequests {
		return nil
	}
	if ps.probes == nil || len(ps.probes) >= maxPresences {
		ps.probes = map[string]*presence{}
	}
	p := &presence{probe: newProbe(), healthy: healthy}
	if !group.Go(func() {
		served := m.resolve(group.Context(), dial, name, p)
		if served && !healthy { // The next check asks for this object, and passes.
			m.set.samples.record(sample{g, name}, m.objectURL, true)
		}
		close(p.done)
		ps.mu.Lock()
		defer ps.mu.Unlock()
		ps.inFlight--
		p.ended = time.Now()
		ps.slow = time.Since(p.began) > presenceWait
	}) {
		return nil
	}
	ps.probes[name] = p
	ps.inFlight++
	return p
}

// resolve asks the store for an object, and sets the result of p. It reports whether the store has
// served the object itself.
func (m *monitor) resolve(ctx context.Context, dial dialFunc, name string, p *presence) (served bool) {
	var page string
	err := m.request(ctx, dial, name, http.StatusBadRequest, func(resp *http.Response) error {
		page = describePage(resp, name)
		return m.showsObject(resp)
	})
	fallback, _ := m.fallbackPage.Load().(string)
	p.failed = page == daemonPage || m.refuses(name, httpcheck.StatusOf(err), page)
	p.confirmed = err == nil || (strings.HasPrefix(page, redirectPage) && !strings.HasPrefix(fallback, redirectPage))
	return err == nil
}

// refuses reports whether a response shows that the store cannot deliver an object. status is 0
// unless it is an error. A store that has served no object may treat the daemon unlike its clients,
// so only its 404 and 410 count.
func (m *monitor) refuses(name string, status int, page string) bool {
	switch status {
	case http.StatusNotFound, http.StatusGone:
		return true
	case http.StatusUnauthorized, http.StatusTooManyRequests, http.StatusServiceUnavailable:
		return false // A client may have credentials, or try again.
	}
	isFrontPage := strings.HasSuffix(name, "/") || strings.Contains(name, "/index.htm")
	mayBeOwnPage := page == generatedPage && strings.Contains(name, ".htm")
	isFallback := page != "" && page == m.fallbackPage.Load() && !isFrontPage && !mayBeOwnPage
	return (status != 0 || isFallback) && m.set.samples.isProven(m.objectURL)
}

// delivers reports whether clients may be sent to the store for an object. The store's health
// decides only if p is nil, late or inconclusive.
func (m *monitor) delivers(ctx context.Context, p *presence) bool {
	if p == nil {
		return m.health() == nil
	}
	ps, limit := &m.presences, presenceWait
	ps.mu.Lock()
	if ps.slow {
		limit = 0
	}
	ps.mu.Unlock()
	failed, known := p.await(ctx, limit)
	if !known && limit > 0 && ctx.Err() == nil {
		ps.mu.Lock()
		ps.slow = true
		ps.mu.Unlock()
	}
	return !failed && ((known && p.confirmed) || m.health() == nil)
}
