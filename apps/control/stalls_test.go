package control

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

// stallingAPI reports a stalled disk after a minute.
type stallingAPI struct{ API }

func (stallingAPI) AwaitStall(ctx context.Context) error {
	if job.Sleep(ctx, time.Minute) { // bubble: the calling test's
		return errors.New("stalled")
	}
	return nil
}

func TestStalledDiskEndsRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		write := unlessStalled(stallingAPI{}, func(_ context.Context, blocked time.Duration) (bool, error) {
			return job.Sleep(t.Context(), blocked), nil
		})
		if done, err := write(t.Context(), time.Second); !done || err != nil {
			t.Errorf("a quick request: %t, %v", done, err)
		}
		if _, err := write(t.Context(), time.Hour); CodeOf(err) != Timeout {
			t.Errorf("a blocked request: %v", err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Hour)
		defer cancel()
		if done, err := write(ctx, time.Hour); !done || err != nil {
			t.Errorf("a request with a timeout: %t, %v", done, err)
		}
	})
}
