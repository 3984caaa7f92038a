package rejoin

import "context"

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
