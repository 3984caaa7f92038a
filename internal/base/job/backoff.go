package job

import (
	"context"
	"time"
)

// Sleep waits for d. It returns false as soon as ctx is done.
func Sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// Backoff computes delays that start at Min and double up to Max. It is not safe for concurrent
// use.
type Backoff struct {
	Min, Max time.Duration

	attempt int
}

// Delay returns the delay after the given attempt, counted from 0. It does not depend on earlier
// calls of Next.
func (b Backoff) Delay(attempt int) time.Duration {
	attempt = max(attempt, 0)
	if b.Min > b.Max>>attempt { // compared this way round, the shift cannot overflow
		return b.Max
	}
	return b.Min << attempt
}

// Next returns the next delay.
func (b *Backoff) Next() time.Duration {
	b.attempt++
	return b.Delay(b.attempt - 1)
}

// Reset makes the next delay Min again.
func (b *Backoff) Reset() { b.attempt = 0 }
