package job_test

import (
	"context"
	"iter"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

func TestCollectFirst(t *testing.T) {
	search := func(ctx context.Context) iter.Seq2[int, error] {
		return func(yield func(int, error) bool) {
			for i := range 4 {
				job.Sleep(ctx, 2*time.Second) // bubble: the calling test's
				if !yield(i, ctx.Err()) {
					return
				}
			}
		}
	}
	synctest.Test(t, func(t *testing.T) {
		for grace, want := range map[time.Duration]int{0: 4, time.Second: 1, 3 * time.Second: 2, time.Minute: 4} {
			got, cut := job.CollectFirst(t.Context(), search, func(int) time.Duration { return grace })
			if len(got) != want || cut != (want < 4) {
				t.Errorf("grace %v: got %v, cut %v, want %d values", grace, got, cut, want)
			}
		}
	})
}
