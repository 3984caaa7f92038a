package fanout

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

// Calls take two thirds of the timeout, so two batches start in time, and none is cut short.
func TestCallGroupGivesEachCallItsTimeout(t *testing.T) {
	for _, count := range []int32{0, 1, maxConcurrentSends, maxConcurrentSends + 1, 2 * maxConcurrentSends, 2*maxConcurrentSends + 1} {
		synctest.Test(t, func(t *testing.T) {
			var finished, skipped atomic.Int32
			g, began := sender{sends: semaphore.NewWeighted(maxSends)}.newCallGroup(3*time.Second), time.Now()
			for range count {
				g.start(t.Context(), func(ctx context.Context) {
					if job.Sleep(ctx, 2*time.Second) {
						finished.Add(1)
					}
				}, func() { skipped.Add(1) })
			}
			g.Wait()
			want := min(count, 2*maxConcurrentSends)
			if took := time.Since(began); finished.Load() != want || skipped.Load() != count-want || took > 4*time.Second {
				t.Errorf("of %d calls, %d have finished and %d were skipped, in %v", count, finished.Load(), skipped.Load(), took)
			}
		})
	}
}
