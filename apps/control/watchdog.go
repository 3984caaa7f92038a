package control

import (
	"context"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

// whileResponsive returns a context for a request that may be silent for longer than the client's
// timeout. It ends with a Timeout error if the daemon does not answer a probe within that time.
func (c *Client) whileResponsive(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		for c.timeout > 0 && job.Sleep(ctx, c.timeout/4) {
			// No daemon has this operation, so each one rejects it without any work.
			if _, err := call[struct{}](ctx, c, "probe", nil); CodeOf(err) == Timeout {
				cancel(Errorf(Timeout, "the daemon at %s has not responded for %v", c.socket, c.timeout))
			}
		}
	}()
	return ctx, func() { cancel(nil) }
}
