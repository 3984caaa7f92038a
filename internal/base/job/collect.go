package job

import (
	"context"
	"iter"
	"time"
)

// CollectFirst returns the values that a search yields without an error, until shortly after the
// first good one. grace returns how long to wait for more after a value, or 0 if the value is no
// reason to stop. cut reports whether the search was stopped early.
func CollectFirst[T any](ctx context.Context, search func(context.Context) iter.Seq2[T, error], grace func(T) time.Duration) (values []T, cut bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var timer *time.Timer
	for v, err := range search(ctx) {
		if err != nil {
			continue
		}
		values = append(values, v)
		if wait := grace(v); timer == nil && wait > 0 {
			timer = time.AfterFunc(wait, cancel)
		}
	}
	return values, timer != nil && !timer.Stop()
}
