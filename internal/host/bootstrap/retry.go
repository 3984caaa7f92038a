package bootstrap

import (
	"context"
	"errors"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/job"
)

const (
	// Join attempts are retryInterval apart at first, and slowRetryInterval apart once
	// slowAfter has passed.
	retryInterval     = time.Second
	slowRetryInterval = 10 * time.Second
	slowAfter         = time.Minute
	// maxAttemptTimeout bounds one attempt, because the seeds' names are resolved only at the
	// start of each.
	maxAttemptTimeout = 2 * time.Minute
)

// Retry calls try until it succeeds or ctx is done. The timeout doubles after each attempt that
// times out, because a join over slow links would otherwise never finish. If ctx cuts the last
// attempt short, the more informative error of the previous attempt is returned.
func Retry(ctx context.Context, firstTimeout time.Duration, try func(context.Context) error) error {
	var lastErr error
	began := time.Now()
	timeouts := job.Backoff{Min: firstTimeout, Max: maxAttemptTimeout}
	for timeout := timeouts.Next(); ; {
		attemptCtx, cancel := context.WithTimeout(ctx, timeout)
		err := try(attemptCtx)
		cancel()
		if err == nil {
			return nil
		}
		timedOut := errors.Is(err, context.DeadlineExceeded)
		if timedOut {
			timeout = timeouts.Next()
		}
		if lastErr == nil || !timedOut || ctx.Err() == nil {
			lastErr = err
		}
		wait := retryInterval
		if time.Since(began) > slowAfter {
			wait = slowRetryInterval
		}
		if !job.Sleep(ctx, wait) {
			return lastErr
		}
	}
}
