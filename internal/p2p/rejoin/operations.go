package rejoin

import (
	"context"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/tapestry-dolr/tapestry/internal/core/recovery"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

const (
	// leaveTimeout bounds leaving for a change of role.
	leaveTimeout = 30 * time.Second
	// testSeedTimeout is how long a node looks for a seed that can test its reachability.
	testSeedTimeout = 2 * time.Second
	maxTestSeeds    = 3
)

// begin starts an operation. A request has reached the core when it returns.
func (d *Driver) begin(o recovery.Operation) {
	ctx, cancel := context.WithCancel(d.cfg.Jobs.Context())
	d.abort = cancel
	var run func() bool
	switch o := o.(type) {
	case recovery.TestReach:
		run = func() bool { return d.testReach(ctx, o.Seeds) }
	case recovery.Join:
		run = d.join(ctx, o)
	case recovery.Leave:
		run = d.leave(ctx, cancel)
	}
	d.cfg.Jobs.Go(func() {
		defer cancel()
		ok := run()
		d.report(func(m *recovery.Machine, now mono.Time) { m.OnEnded(now, ok) })
	})
}

func (d *Driver) join(ctx context.Context, j recovery.Join) (wait func() bool) {
	outcome := d.cfg.Core.Submit(ctx, func(call env.Call) env.Local {
		return &env.JoinRequest{Call: call, Seeds: j.IDs, More: j.More, Client: j.Client, Eager: j.Eager}
	})
	return func() bool {
		out, err := outcome()
		if err != nil {
			return false
		}
		d.report(func(m *recovery.Machine, now mono.Time) {
			if out.Status == env.OK {
				m.OnReady(now)
			} else {
				d.refusal = out
			}
		})
		return out.Status == env.OK
	}
}

// leave leaves the overlay temporarily. The node's objects stay published. The core finishes a
// leave that has begun, so one that times out counts as done.
func (d *Driver) leave(ctx context.Context, cancel func()) (wait func() bool) {
	outcome := d.cfg.Core.Submit(ctx, func(call env.Call) env.Local { return &env.LeaveRequest{Call: call, Return: true} })
	return func() bool {
		defer time.AfterFunc(leaveTimeout, cancel).Stop()
		out, err := outcome()
		return err != nil || out.Status == env.OK
	}
}

// testReach performs a TestReach, and reports whether a seed has been asked.
func (d *Driver) testReach(ctx context.Context, seeds []idspace.ID) bool {
	if !d.cfg.Traversal.WantsQuickProbe() {
		return false
	}
	p, ok := d.firstConnected(ctx, d.testSeeds(seeds))
	if ok && d.cfg.Traversal.QuickProbe(ctx, p) == network.ReachabilityPrivate {
		d.report(func(m *recovery.Machine, _ mono.Time) { m.OnBehindNAT() })
	}
	return ok
}

// testSeeds returns the seeds to dial for a test of this host's reachability. A private seed
// counts only if the join has to dial it anyway.
func (d *Driver) testSeeds(seeds []idspace.ID) []idspace.ID {
	isExternal := func(a multiaddr.Multiaddr) bool { return !manet.IsIPLoopback(a) }
	if len(seeds) == 1 && slices.ContainsFunc(d.cfg.Book.Addrs(seeds[0]), isExternal) {
		return seeds
	}
	public := slices.DeleteFunc(slices.Clone(seeds), func(id idspace.ID) bool {
		return !slices.ContainsFunc(d.cfg.Book.Addrs(id), manet.IsPublicAddr) && !d.isConnectedPublicly(id)
	})
	return public[:min(len(public), maxTestSeeds)]
}

// isConnectedPublicly reports whether the host is connected to a node at a public address. The book
// has no address of a peer that the program has dialed.
func (d *Driver) isConnectedPublicly(id idspace.ID) bool {
	p, _ := d.cfg.Book.Peer(id)
	return slices.ContainsFunc(d.cfg.Host.ConnsToPeer(p), func(c network.Conn) bool { return manet.IsPublicAddr(c.RemoteMultiaddr()) })
}

// firstConnected dials nodes concurrently, and returns the first that connects.
func (d *Driver) firstConnected(ctx context.Context, ids []idspace.ID) (peer.ID, bool) {
	ctx, cancel := context.WithTimeout(ctx, testSeedTimeout)
	defer cancel()
	results := make(chan peer.ID, len(ids)) // empty for a failure
	for _, id := range ids {
		p, known := d.cfg.Book.Peer(id)
		if !known || !d.cfg.Jobs.Go(func() { results <- d.dial(ctx, p) }) {
			results <- ""
		}
	}
	for range ids {
		if p := <-results; p != "" {
			return p, true
		}
	}
	return "", false
}

// dial connects to p and returns it, or reports the fault and returns "".
func (d *Driver) dial(ctx context.Context, p peer.ID) peer.ID {
	err := d.cfg.Dialer.Open(ctx, p)
	if err == nil {
		return p
	}
	if ctx.Err() == nil {
		d.LinkFailed(p, err)
	}
	return ""
}

// connect performs a Connect.
func (d *Driver) connect(id idspace.ID) {
	p, responds := d.cfg.Book.Peer(id)
	if responds && !d.cfg.Dialer.Ping(p) {
		d.cfg.Dialer.CloseDead(p)
		d.cfg.Dialer.ClearBackoff(p)
		responds = d.dial(d.cfg.Jobs.Context(), p) != "" && d.cfg.Dialer.Ping(p)
	}
	d.report(func(m *recovery.Machine, now mono.Time) { m.OnConnected(now, id, responds) })
}
