package gate

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

// A pinned response is a copy that does not expire. It applies in an outage if no other is valid.
// Only the responses for everyone and for all readers of a scope are pinned, so a client's access
// to private content expires as usual.

// A Trail collects the names of the responses that the queries of one pull have used.
type Trail struct {
	mu    sync.Mutex
	names map[responses.Name]bool
}

type trailKey struct{}

// WithTrail returns a context whose queries are added to the result.
func WithTrail(ctx context.Context) (context.Context, *Trail) {
	t := &Trail{names: map[responses.Name]bool{}}
	return context.WithValue(ctx, trailKey{}, t), t
}

// Names returns what the trail has collected.
func (t *Trail) Names() []responses.Name {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Collect(maps.Keys(t.names))
}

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
	everyone := g.principal(q.Access, origin.Credential{})
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, key := range keys {
		t.names[key.For(string(everyone))] = true
		t.names[key.For(string(readers))] = true
	}
}

// latestOrPinned is like latest, but falls back to the pinned response.
func (g *Gate) latestOrPinned(ctx context.Context, n responses.Name, timeout time.Duration) (Result, bool) {
	pinned, isPinned := g.pinned.Get(n)
	if isPinned {
		timeout = recheckTimeout
	}
	if r, ok := g.latest(ctx, n, timeout); ok {
		return r, true
	}
	return Result{Response: pinned}, isPinned
}

// PinResponses pins the successes that are stored under names, and returns the names that are then
// pinned.
func (g *Gate) PinResponses(names []responses.Name) (pinned []responses.Name, _ error) {
	for _, n := range names {
		if r, ok := g.responses.Get(n); ok && r.Status < 400 {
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

// UnpinResponses removes all pinned responses but those that are needed.
func (g *Gate) UnpinResponses(needed func(responses.Name) bool) {
	for n := range g.pinned.Names() {
		if !needed(n) {
			g.pinned.Remove(n)
		}
	}
}
