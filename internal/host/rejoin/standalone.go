package rejoin

import (
	"context"
	"time"
)

// Unsettled reports whether a standalone node has no neighbors, or is changing its overlay or its
// role. A new connection may then change what its calls find.
func (d *Driver) Unsettled() bool { return d.unsettled.Load() }

// IsSettling is recovery.Machine.IsSettling.
func (d *Driver) IsSettling() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.machine.IsSettling()
}

// AwaitSettled waits while IsSettling holds.
func (d *Driver) AwaitSettled(ctx context.Context) error {
	return d.await(ctx, func() bool { return !d.machine.IsSettling() })
}

// recheckInterval is how often AwaitChange checks its condition, which may depend on the core.
const recheckInterval = 100 * time.Millisecond

// AwaitChange waits while holds returns true.
func (d *Driver) AwaitChange(ctx context.Context, holds func() bool) error {
	for holds() {
		select {
		case <-time.After(recheckInterval):
		case <-ctx.Done():
			return ctx.Err()
		case <-d.cfg.Jobs.Done():
			return ErrClosed
		}
	}
	return nil
}
