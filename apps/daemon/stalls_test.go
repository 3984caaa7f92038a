package daemon

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

func TestStalledDiskEndsRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := stallAPI{&api{d: new(Daemon)}, func(ctx context.Context) error {
			if job.Sleep(ctx, time.Minute) {
				return errors.New("stalled")
			}
			return nil
		}}
		write := func(_ context.Context, blocked time.Duration) (bool, error) {
			return job.Sleep(t.Context(), blocked), nil
		}
		if done, err := unlessStalled(t.Context(), a, write, time.Second); !done || err != nil {
			t.Errorf("a quick request: %t, %v", done, err)
		}
		if _, err := unlessStalled(t.Context(), a, write, time.Hour); control.CodeOf(err) != control.Timeout {
			t.Errorf("a blocked request: %v", err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Hour)
		defer cancel()
		if done, err := unlessStalled(ctx, a, write, time.Hour); !done || err != nil {
			t.Errorf("a request with a timeout: %t, %v", done, err)
		}
	})
}
