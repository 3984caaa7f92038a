package rejoin

import (
	"context"
	"errors"

	"github.com/libp2p/go-libp2p/core/network"
	"golang.org/x/time/rate"

	"github.com/tapestry-dolr/tapestry/internal/core/recovery"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// hello performs a Hello.
func (d *Driver) hello(id idspace.ID) {
	p, _ := d.cfg.Book.Peer(id)
	if admits, err := d.cfg.Dialer.Hello(p); err == nil {
		d.report(func(m *recovery.Machine, now mono.Time) { m.OnHelloReply(now, id, admits) })
	}
}

// HelloRefused reports that this node does not admit the sender of a hello on c. A lone peer leaves
// this node's own hello unanswered, which would keep this node in doubt until that times out.
func (d *Driver) HelloRefused(c network.Conn) {
	d.report(func(m *recovery.Machine, now mono.Time) {
		d.met.Add(c.ID(), rate.NewLimiter(0, 0)) // The host may identify the peer only afterwards.
		m.OnHelloReply(now, records.IDOf(c.RemotePeer()), false)
	})
}

// AwaitOverlay waits until recovery.Machine.IsSettled holds.
func (d *Driver) AwaitOverlay(ctx context.Context) error { return d.await(ctx, d.machine.IsSettled) }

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

// HasOnlyForeignSeeds is recovery.Machine.HasOnlyForeignSeeds.
func (d *Driver) HasOnlyForeignSeeds() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.machine.HasOnlyForeignSeeds()
}

// AwaitJoin waits until the node has joined or closed, or ctx is done. It fails only if there
// is nothing to wait for; see HasOnlyForeignSeeds.
func (d *Driver) AwaitJoin(ctx context.Context) error {
	futile := false
	_ = d.await(ctx, func() bool { // The caller checks the node's state.
		futile = !d.machine.IsActive() && d.machine.HasOnlyForeignSeeds()
		return futile || d.machine.IsActive()
	})
	if futile {
		return errors.New("its seeds run no node of this network")
	}
	return nil
}
