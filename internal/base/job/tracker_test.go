package job_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

func TestTrackerWaitsOnlyForEarlierTasks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var tracker job.Tracker
		earlier, began := tracker.Begin(), time.Now()
		time.AfterFunc(time.Second, func() { tracker.Begin() })
		time.AfterFunc(2*time.Second, func() { tracker.End(earlier) })
		if running := tracker.Wait(t.Context()); running != 0 || time.Since(began) != 2*time.Second {
			t.Errorf("%d tasks are running after %v", running, time.Since(began))
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if running := tracker.Wait(ctx); running != 1 {
			t.Errorf("%d tasks are running, want the later one", running)
		}
	})
}
