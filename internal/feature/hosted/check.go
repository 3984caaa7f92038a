package hosted

import (
	"context"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

// A Retry gives a provider that was up a second chance, because it may be restarting.
type Retry struct {
	Within time.Duration // a check that takes longer to fail is final
	Delay  time.Duration // between the two checks
}

// Check returns why a provider is down, or nil. The result means nothing if ctx is done.
func (r Retry) Check(ctx context.Context, wasUp bool, check func(context.Context) error) error {
	began := time.Now()
	err := check(ctx)
	if err != nil && wasUp && time.Since(began) < r.Within && job.Sleep(ctx, r.Delay) {
		return check(ctx)
	}
	return err
}
