package job

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestDetachedTaskBlocksLaterOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var d Detacher
		var started atomic.Int32
		began := time.Now()
		for range 10 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			err := d.Do(ctx, time.Second, func() {
				started.Add(1)
				time.Sleep(time.Minute)
			})
			cancel()
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Error(err)
			}
		}
		if took := time.Since(began); took != 11*time.Second {
			t.Errorf("ten calls took %v", took)
		}
		err := d.Do(t.Context(), 0, func() { started.Add(1) })
		if took := time.Since(began); err != nil || took != time.Minute || started.Load() != 2 {
			t.Errorf("%d tasks started after %v: %v", started.Load(), took, err)
		}
	})
}
