package gate

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

// A pinned response is a copy that does not expire. It applies in an outage if no other is valid.
// Only the responses for everyone and for all readers of a scope are pinned, so a client's access
// to private content expires as usual.

// A Trail collects the names of the responses that the queries of one pull have used.
type Trail struct {
	mu    sync.Mutex
	names map[responses.Name]bool
	// refusals names those that would end the access of everyone. They are pinned too, because a
	// pinned response would outlast their eviction.
	refusals map[responses.Name]bool
}

type trailKey struct{}

// WithTrail returns a context whose queries are added to the result.
func WithTrail(ctx context.Context) (context.Context, *Trail) {
	t := &Trail{names: map[responses.Name]bool{}, refusals: map[responses.Name]bool{}}
	return context.WithValue(ctx, trailKey{}, t), t
}

// HasTrail reports whether ctx has a trail, which misses the responses that no query has returned.
func HasTrail(ctx context.Context) bool { return ctx.Value(trailKey{}) != nil }

// addToTrail adds the result of q to the trail of ctx, if it has one.
func (g *Gate) addToTrail(ctx context.Context, q Query, r Result) {
	t, ok := ctx.Value(trailKey{}).(*Trail)
	if !ok {
		return
	}
	keys := []responses.Key{q.Key}
	if q.Derive != nil {
		keys = slices.AppendSeq(keys, maps.Keys(q.Derive(r.Response)))
	}
	everyone := g.anonymous(q.Access)
	for _, key := range keys {
		t.add(everyone.nameOf(key), key.For(string(readers)))
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.refusals[everyone.refusal()] = true
}

func (t *Trail) add(names ...responses.Name) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, n := range names {
		t.names[n] = true
	}
}

// latestOrPinned is like latest, but falls back to the pinned response.
func (g *Gate) latestOrPinned(ctx context.Context, scope string, n responses.Name, timeout time.Duration) (Result, bool) {
	pinned, isPinned := g.pinned.Get(n)
	if isPinned {
		timeout = recheckTimeout
	}
	if r, ok := g.latest(ctx, scope, n, timeout); ok {
		return r, true
	}
	return Result{Response: pinned}, isPinned
}

// PinResponses pins the successes of a trail, and returns the names that are then pinned.
func (g *Gate) PinResponses(t *Trail) (pinned []responses.Name, _ error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for n := range t.refusals { // unordered: the names are a set
		r, refused := g.responses.Get(n)
		if !refused {
			r = notRefused
		}
		if _, exists := g.pinned.Get(n); refused || !exists {
			if _, err := g.pinned.Put(n, r); err != nil {
				return nil, err
			}
		}
		pinned = append(pinned, n)
	}
	for n := range t.names { // unordered: likewise
		r, ok := g.responses.Get(n)
		if !ok {
			r, ok = g.urls.Get(n)
		}
		if ok && r.Status < 400 {
			if _, err := g.pinned.Put(n, r); err != nil {
				return nil, err
			}
		}
		if _, ok := g.pinned.Get(n); ok {
			pinned = append(pinned, n)
		}
	}
	return pinned, nil
}

// notRefused holds the place of a pinned refusal.
var notRefused = responses.Response{Status: http.StatusOK, Time: time.Unix(0, 0)}

// updatePinnedRefusal replaces the refusal of s, if a pin has a place for it.
func (g *Gate) updatePinnedRefusal(s subject, r responses.Response) {
	if _, ok := g.pinned.Get(s.refusal()); !ok {
		return
	}
	if r.Status == notRefused.Status {
		g.pinned.Remove(s.refusal()) // Put keeps the later of two responses.
	}
	if _, err := g.pinned.Put(s.refusal(), r); err != nil {
		logger.Warnw("cannot store a refusal for a pin", "scope", s.Scope, "error", err)
	}
}

// UnpinResponses removes all pinned responses but those that are needed.
func (g *Gate) UnpinResponses(needed func(responses.Name) bool) {
	for n := range g.pinned.Names() {
		if !needed(n) {
			g.pinned.Remove(n)
		}
	}
}
