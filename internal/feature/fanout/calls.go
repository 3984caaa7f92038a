package fanout

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
)

const (
	// maxConcurrentSends is the number of servers, or of subtrees, that one call contacts at once.
	maxConcurrentSends = 64
	// maxSends limits the messages in flight of all calls. The overlay would refuse a few hundred
	// more, so an overload makes calls wait, and causes no retries.
	maxSends = 1536
)

// A callGroup runs a limited number of calls concurrently. Each gets the full timeout, because a
// message that is sent just before its deadline arrives, but has to be sent again. Calls that have
// no turn within one timeout are skipped.
type callGroup struct {
	sync.WaitGroup
	timeout       time.Duration
	until         time.Time
	turns, shared *semaphore.Weighted // see maxConcurrentSends and maxSends
}

func (s sender) newCallGroup(timeout time.Duration) *callGroup {
	return &callGroup{timeout: timeout, until: time.Now().Add(timeout), turns: semaphore.NewWeighted(maxConcurrentSends), shared: s.sends}
}

// start runs either call or skip in the background.
func (g *callGroup) start(ctx context.Context, call func(context.Context), skip func()) {
	g.Go(func() {
		if g.turns.Acquire(ctx, 1) != nil {
			skip()
			return
		}
		defer g.turns.Release(1)
		if !time.Now().Before(g.until) || g.shared.Acquire(ctx, 1) != nil {
			skip()
			return
		}
		defer g.shared.Release(1)
		ctx, cancel := context.WithTimeout(ctx, g.timeout)
		defer cancel()
		call(ctx)
	})
}
