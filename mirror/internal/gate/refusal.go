package gate

import (
	"context"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/mirror/internal/provenance"
	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

const (
	// refusalRetry separates the attempts to persist refusals while writes fail.
	refusalRetry = 10 * time.Second
	// lastSaveTimeout bounds the attempt that Close makes.
	lastSaveTimeout = 2 * time.Second
)

// storeRefusal stores that the origin has refused s at time t, in memory if the disk fails. The
// caller holds the lock of s.
func (g *Gate) storeRefusal(s subject, t time.Time) {
	g.updatePinnedRefusal(s, responses.Refusal(t))
	stored := g.store(s.Scope, s.refusal(), responses.Refusal(t))
	if !stored {
		stored = g.convertToRefusal(s, t)
	}
	if stored {
		return
	}
	if known, ok := g.unsaved.Peek(s); !ok || t.After(known) {
		g.unsaved.Add(s, t)
	}
	g.saveFailed.Notify()
}

// convertToRefusal stores a refusal on a disk that cannot create files. It reuses the file of a
// response that the refusal ends, and reports whether it has succeeded.
func (g *Gate) convertToRefusal(s subject, t time.Time) bool {
	for _, ended := range []responses.Name{s.admission(), s.served()} {
		if err := g.responses.Convert(ended, g.responses, s.refusal(), t); err == nil {
			g.withdraw(ended.Digest)
			return true
		}
	}
	return false
}

// convertURLToRefusal is like convertToRefusal, for a subject that has its grants from requests by
// URL, and so has no such response. The file is that of any expendable record of a URL.
func (g *Gate) convertURLToRefusal(s subject, t time.Time) {
	record, ok := g.URLs.Expendable()
	if ok && g.urls.Convert(record, g.responses, s.refusal(), t) == nil {
		g.withdraw(record.Digest)
	}
}

// localRefusal returns the time of the refusal that this machine has stored for s.
func (g *Gate) localRefusal(s subject) (t time.Time, ok bool) {
	t, ok = g.unsaved.Get(s) // first, because a concurrent retry moves it to the disk
	if r, found := g.responses.Get(s.refusal()); found && r.Time.After(t) {
		t, ok = r.Time, true
	}
	if r, _ := g.pinned.Get(s.refusal()); !ok && r.Lasting() {
		return r.Time, true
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
			if g.saveRefusals(ctx) {
				break
			}
		}
	}
}

// saveRefusals persists the unsaved refusals, and reports whether it has succeeded.
func (g *Gate) saveRefusals(ctx context.Context) bool {
	for _, s := range g.unsaved.Keys() {
		if ctx.Err() != nil || !g.saveRefusal(s) {
			return false
		}
	}
	return true
}

func (g *Gate) saveRefusal(s subject) bool {
	defer g.lock(s)()
	t, ok := g.unsaved.Peek(s)
	if ok && !g.store(s.Scope, s.refusal(), responses.Refusal(t)) {
		return false
	}
	g.unsaved.Remove(s)
	return true
}

// reapplyRefusals ends the public grants that stored refusals override. The ledger may have failed
// to persist that, and it alone decides what the peers in an open overlay get.
func (g *Gate) reapplyRefusals() {
	checked := map[string]bool{}
	for _, d := range g.Ledger.Digests() {
		for _, grant := range g.Ledger.Get(d).Grants {
			if grant.Principal != provenance.Everyone || checked[grant.Scope] {
				continue
			}
			checked[grant.Scope] = true
			if t, ok := g.localRefusal(subject{grant.Scope, provenance.Everyone}); ok {
				g.Ledger.Suspend(grant.Scope, provenance.Everyone, t)
			}
		}
	}
}
