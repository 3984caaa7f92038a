package origin

import (
	"context"
	"time"
)

// Freshness says how recent a registry's token must be. A signed token keeps the rights that it was
// issued with, and they extend to what is pushed after a revocation. The zero value accepts every
// token that has not expired.
type Freshness struct {
	since  time.Time
	serial uint64 // orders the events within one tick of the clock
}

// Since accepts the tokens that were requested at time t or later.
func Since(t time.Time) Freshness { return Freshness{since: t} }

// FromNow accepts the tokens that are requested after the call.
func (c *Client) FromNow() Freshness { return Freshness{time.Now(), c.serial.Add(1)} }

// After returns f without the tokens that were requested up to time t.
func (f Freshness) After(t time.Time) Freshness {
	if !t.Before(f.since) {
		f.since = t.Add(1)
	}
	return f
}

func (f Freshness) meets(want Freshness) bool {
	return f.serial >= want.serial && !f.since.Before(want.since)
}

type freshnessKey struct{}

// WithFreshness returns a context whose requests use only the tokens that f accepts.
func WithFreshness(ctx context.Context, f Freshness) context.Context {
	return context.WithValue(ctx, freshnessKey{}, f)
}

func freshnessOf(ctx context.Context) Freshness {
	f, _ := ctx.Value(freshnessKey{}).(Freshness)
	return f
}
