package fanout

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
)

// maxConcurrentSends is the number of servers, and that of subtrees, that are contacted
// concurrently.
const maxConcurrentSends = 64

// A callGroup runs a limited number of calls concurrently. Each gets the full timeout, because a
// message that is sent just before its deadline arrives, but has to be sent again. Calls that have
// not started within one timeout are skipped, so the group ends within two.
type callGroup struct {
	timeout time.Duration
	until   time.Time
	turns   *semaphore.Weighted
	running sync.WaitGroup
}

func newCallGroup(timeout time.Duration) *callGroup {
	return &callGroup{timeout: timeout, until: time.Now().Add(timeout), turns: semaphore.NewWeighted(maxConcurrentSends)}
}

// start runs either call or skip in the background.
func (g *callGroup) start(ctx context.Context, call func(context.Context), skip func()) {
	g.running.Go(func() {
		if g.turns.Acquire(ctx, 1) != nil {
			skip()
			return
		}
		defer g.turns.Release(1)
		if !time.Now().Before(g.until) {
			skip()
			return
		}
		ctx, cancel := context.WithTimeout(ctx, g.timeout)
		defer cancel()
		call(ctx)
	})
}

func (g *callGroup) wait() { g.running.Wait() }
