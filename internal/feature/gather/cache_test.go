package gather_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/feature/gather"
)

func TestCallerSharesOnlyComputationThatEndsInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cache := gather.NewCache[int32](1)
		defer cache.Stop()
		var started atomic.Int32
		get := func(timeout time.Duration) (int32, error) {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			number, _, err := cache.Get(ctx, "key", time.Hour, func(ctx context.Context) (int32, error) {
				number := started.Add(1)
				<-ctx.Done()
				return number, nil
			})
			return number, err
		}
		for _, timeout := range []time.Duration{10 * time.Minute, 9 * time.Minute} {
			go get(timeout)
			synctest.Wait()
		}
		if number, err := get(11 * time.Second); number != 2 || err != nil {
			t.Errorf("got computation %d, want 2: %v", number, err)
		}
	})
}
