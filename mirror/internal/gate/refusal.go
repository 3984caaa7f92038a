package gate

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

// refusalRetry separates the attempts to persist refusals while writes fail.
const refusalRetry = 10 * time.Second

// storeRefusal stores that the origin has refused s at time t. The grants that a refusal overrides
// are on disk, so it must outlast a restart even if that is full. The caller holds the lock of s.
func (g *Gate) storeRefusal(s subject, t time.Time) {
	if g.store(s.refusal(), responses.Refusal(t)) {
		return
	}
	if known, ok := g.unsaved.Peek(s); !ok || t.After(known) {
		g.unsaved.Add(s, t)
	}
	if err := g.responses.Mark(s.refusal(), t); err != nil {
		logger.Warnw("a refusal is kept only in memory; will retry", "scope", s.Scope, "error", err)
	}
	select {
	case g.saveFailed <- struct{}{}:
	default:
	}
}

// localRefusal returns the time of the refusal that this machine has stored for s.
func (g *Gate) localRefusal(s subject) (t time.Time, ok bool) {
	// A concurrent retry moves a refusal from each of these places to a later one.
	t, ok = g.unsaved.Get(s)
	if marked, found := g.responses.Marked(s.refusal()); found && marked.After(t) {
		t, ok = marked, true
	}
	if r, found := g.responses.Get(s.refusal()); found && r.Time.After(t) {
		t, ok = r.Time, true
	}
	return t, ok
}

// retryRefusals persists unsaved refusals once the disk works again.
func (g *Gate) retryRefusals() {
	ctx := g.group.Context()
	for {
		select {
		case <-ctx.Done():
			return
		case <-g.saveFailed:
		}
		for job.Sleep(ctx, refusalRetry) {
			if g.saveRefusals() && g.Ledger.Flush() {
				break
			}
		}
	}
}

// saveRefusals persists the unsaved refusals, and reports whether it has succeeded.
func (g *Gate) saveRefusals() bool {
	for _, s := range g.unsaved.Keys() {
		if !g.saveRefusal(s) {
			return false
		}
	}
	return true
}

func (g *Gate) saveRefusal(s subject) bool {
	defer g.lock(s)()
	t, ok := g.unsaved.Peek(s)
	if ok && !g.store(s.refusal(), responses.Refusal(t)) {
		return false
	}
	g.unsaved.Remove(s)
	return true
}
