package stores

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/httpcheck"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// A store may have evicted an object since it has announced it. Before a redirect, its daemon
// therefore asks it for that object.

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

// presences holds what one store has said about single objects.
type presences struct {
	mu       sync.Mutex
	probes   map[string]*probe // by name
	inFlight int
	slow     bool
}

// askFor asks the store for an object, unless it has just been asked. It returns nil if the store
// cannot tell. A store of hashes that has served none yet may hide them from the daemon.
func (m *monitor) askFor(group *job.Group, dial dialFunc, g idspace.ID, name string) *probe {
	if m.objectURL == "" || name == "" {
		return nil
	}
	if path, err := ParsePath(name); IsPath(name) && (err != nil || path.GUID() != g) {
		return nil
	}
	if !IsPath(name) && !m.set.samples.isProven(m.objectURL) {
		return nil
	}
	ps := &m.presences
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if p := ps.probes[name]; p != nil && time.Since(p.began) < presenceTTL {
		return p
	}
	if ps.inFlight == maxPresenceRequests {
		return nil
	}
	if ps.probes == nil || len(ps.probes) >= maxPresences {
		ps.probes = map[string]*probe{}
	}
	p := newProbe()
	if !group.Go(func() {
		p.failed = m.refuses(group.Context(), dial, name)
		close(p.done)
		ps.mu.Lock()
		defer ps.mu.Unlock()
		ps.inFlight--
		ps.slow = time.Since(p.began) > presenceWait
	}) {
		return nil
	}
	ps.probes[name] = p
	ps.inFlight++
	return p
}

// refuses reports whether the store's response shows that it cannot deliver an object. A store that
// has served none may treat the daemon unlike its clients, so only its 404 and 410 count.
func (m *monitor) refuses(ctx context.Context, dial dialFunc, name string) bool {
	var page string
	status := httpcheck.StatusOf(m.request(ctx, dial, name, http.StatusBadRequest, func(resp *http.Response) error {
		page = describePage(resp)
		return nil
	}))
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

// lacks reports whether the store has answered p, which may be nil, with a definite "not here".
func (m *monitor) lacks(ctx context.Context, p *probe) bool {
	if p == nil {
		return false
	}
	ps, limit := &m.presences, presenceWait
	ps.mu.Lock()
	if ps.slow {
		limit = 0
	}
	ps.mu.Unlock()
	missing, known := p.await(ctx, limit)
	if !known && limit > 0 && ctx.Err() == nil {
		ps.mu.Lock()
		defer ps.mu.Unlock()
		ps.slow = true
	}
	return missing
}
