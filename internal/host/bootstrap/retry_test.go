package bootstrap

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// A join over slow links can take half a minute (docs/adr/0030-join-timeouts.md).
func TestRetryJoinDoublesTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var took []time.Duration
		err := Retry(ctx, 10*time.Second, func(ctx context.Context) error {
			began := time.Now()
			<-ctx.Done()
			took = append(took, time.Since(began))
			return ctx.Err()
		})
		if want := []time.Duration{10 * time.Second, 20 * time.Second, 28 * time.Second}; !slices.Equal(took, want) {
			t.Errorf("tries of %v, want %v", took, want)
		}
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("ended with %v", err)
		}
	})
}

func TestRetryJoinUntilSuccess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, tries := time.Now(), 0
		err := Retry(t.Context(), 10*time.Second, func(ctx context.Context) error {
			if left, _ := ctx.Deadline(); time.Until(left) != 10*time.Second {
				t.Errorf("try %d has %v", tries, time.Until(left))
			}
			tries++
			if tries < 4 {
				return errors.New("no seed to join by")
			}
			return nil
		})
		if took := time.Since(began); err != nil || took != 3*retryInterval {
			t.Errorf("%v after %v and %d tries", err, took, tries)
		}
	})
}

func TestRetryJoinReturnsCauseNotDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		reason := errors.New("no seed")
		err := Retry(ctx, 10*time.Second, func(ctx context.Context) error {
			if until, _ := ctx.Deadline(); time.Until(until) > 2*time.Second {
				return reason
			}
			<-ctx.Done()
			return ctx.Err()
		})
		if !errors.Is(err, reason) {
			t.Errorf("ended with %v", err)
		}
	})
}
