package p2p

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/core/recovery"
	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/internal/p2p/bootstrap"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
	"github.com/tapestry-dolr/tapestry/internal/p2p/rejoin"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// This file connects a node to package rejoin.

const (
	// minSeedIdle is how long the link to a seed must have been idle before it is released.
	minSeedIdle = time.Second
	// reservationTimeout is how long a client's Join waits for its first relay.
	reservationTimeout = 2 * time.Second
	// identifyWait is how long AwaitPeers waits for a new peer to name its protocols.
	identifyWait = time.Second
	// seekPollInterval is how often AwaitOverlay asks the core.
	seekPollInterval = 100 * time.Millisecond
)

// Join is JoinWith for the given seeds and a single attempt.
func (n *Node) Join(ctx context.Context, seeds []peer.AddrInfo) (*env.Outcome, error) {
	ctx, cancel := n.cfg.withTimeout(ctx)
	defer cancel()
	return n.JoinWith(ctx, rejoin.Request{Seeds: seeds})
}

// JoinWith gets the node into an overlay. See rejoin.Driver.Join.
func (n *Node) JoinWith(ctx context.Context, r rejoin.Request) (*env.Outcome, error) {
	if n.cfg.Roster.IsRemoved(n.self) {
		err := fmt.Errorf("%w: %w", bootstrap.ErrNotAdmitted, roster.ErrRemoved)
		if r.Retry != nil && r.Retry(nil, err) { // A removal is permanent.
			<-ctx.Done()
		}
		return nil, err
	}
	n.cfg.Roster.CatchUp()
	out, err := n.Recovery.Join(ctx, r)
	if err == nil && out.Status == env.OK && n.IsClient() {
		ctx, cancel := context.WithTimeout(ctx, reservationTimeout)
		defer cancel()
		n.traversal.AwaitReservation(ctx)
	}
	return out, err
}

// Settle waits while a standalone node enters the overlay of a peer. That includes every peer for
// which Host.Connect has returned. It also waits while a client returns to a router that has
// trimmed it.
func (n *Node) Settle(ctx context.Context) error {
	n.reattach(ctx)
	if !n.Recovery.Unsettled() {
		return nil
	}
	handled := make(chan struct{})
	for request := n.flushEvents; ; request = nil {
		select {
		case request <- handled:
		case <-handled:
			return n.Recovery.AwaitSettled(ctx)
		case <-ctx.Done():
			return ctx.Err()
		case <-n.jobs.Done():
			return ErrClosed
		}
	}
}

// AwaitPeers is like Settle, but also includes the peers that have just dialed this host, or
// refused it. Host.Connect returns before libp2p reports a refusal.
func (n *Node) AwaitPeers(ctx context.Context) error {
	arrivals := n.host.ProgramDials()
	for _, c := range n.host.Conns() {
		arrivals = append(arrivals, nodehost.Arrival{Peer: c.RemotePeer(), At: c.Stat().Opened})
	}
	isNew := func(a nodehost.Arrival) bool { return time.Since(a.At) < identifyWait && !n.host.IsIdentified(a.Peer) }
	for slices.ContainsFunc(arrivals, isNew) || (n.Recovery.Unsettled() && n.Doubt(absence.Query{}) == absence.Merging) {
		if !job.Sleep(ctx, identifyWait/100) {
			return ctx.Err()
		}
	}
	return n.Settle(ctx)
}

// IsClient reports whether the node is a client, or will be one when it joins.
func (n *Node) IsClient() bool { return n.selfRecord.IsClient() }

// LacksRouter reports whether the node is a client whose routers are all gone or suspected.
func (n *Node) LacksRouter() (lacks bool) {
	if n.IsClient() {
		other := n.self
		other[0]++
		n.Inspect(func(core node.View) { lacks = core.Active() && core.NextHop(other).Wait })
	}
	return lacks
}

// CutOff is rejoin.Driver.CutOff.
func (n *Node) CutOff() bool { return n.Recovery.CutOff() }

// Doubt is node.Node.Doubt.
func (n *Node) Doubt(q absence.Query) (d absence.Doubt) {
	n.Inspect(func(core node.View) { d = core.Doubt(q) })
	return d
}

// IsSeeking reports whether a standalone node expects an overlay that it has not reached yet.
func (n *Node) IsSeeking() bool {
	doubt := n.Doubt(absence.Query{})
	return n.Recovery.Standing().Standalone && (doubt == absence.NoSeed || doubt == absence.Alone) && !n.Recovery.HasOnlyForeignSeeds()
}

// AwaitOverlay waits while IsSeeking holds.
func (n *Node) AwaitOverlay(ctx context.Context) error {
	for n.IsSeeking() {
		select {
		case <-time.After(seekPollInterval):
		case <-ctx.Done():
			return ctx.Err()
		case <-n.jobs.Done():
			return ErrClosed
		}
	}
	return nil
}

// MayBeCutOff reports whether what this node writes may not reach the rest of its overlay, judging
// by the last d.
func (n *Node) MayBeCutOff(d time.Duration) (yes bool) {
	n.Inspect(func(core node.View) { yes = core.HasLostHalf(d) })
	return yes || n.CutOff()
}

// classifyFormer implements rejoin.NeighborSource.Classify.
func (n *Node) classifyFormer(ids []idspace.ID) (kinds map[idspace.ID]absence.Former) {
	if n.core == nil || n.CutOff() {
		return nil
	}
	n.Inspect(func(core node.View) {
		if !core.Active() {
			return
		}
		kinds = make(map[idspace.ID]absence.Former)
		for _, id := range ids {
			kinds[id] = core.Former(id)
		}
	})
	return kinds
}

// recoveryCore implements rejoin.Core.
type recoveryCore struct{ *parts }

func (c recoveryCore) Post(l env.Local)         { c.mailbox.Put(localTask{l}) }
func (c recoveryCore) Greet(p peer.ID)          { c.mailbox.Put(greetTask{p}) }
func (c recoveryCore) Probe(id idspace.ID)      { c.mailbox.Put(probeTask{id}) }
func (c recoveryCore) Release(ids []idspace.ID) { c.mailbox.Put(releaseTask{ids}) }
func (c recoveryCore) Restart(r recovery.Role)  { c.record.restartAs(r) }
func (c recoveryCore) EndInterim()              { c.record.endInterim() }

func (c recoveryCore) Submit(ctx context.Context, request func(env.Call) env.Local) func() (*env.Outcome, error) {
	pending, err := c.calls.submit(ctx, func(call env.Call, _ mono.Time) env.Local { return request(call) })
	return func() (*env.Outcome, error) {
		if err != nil {
			return nil, err
		}
		out, err := pending.Wait(ctx)
		if done := make(chan struct{}); ctx.Err() != nil && c.mailbox.Put(cancelTask{pending.call, done}) {
			select {
			case <-done:
			case <-c.jobs.Done():
			}
		}
		return out, err
	}
}

// cancelTask cancels a call, and then closes done.
type cancelTask struct {
	call env.Call
	done chan struct{}
}

func (t cancelTask) run(l *loop) {
	defer close(t.done)
	l.local(&env.Cancel{Call: t.call})
	l.runPending()
}

// probeTask has the core check whether a member is in the same overlay.
type probeTask struct{ id idspace.ID }

func (t probeTask) run(l *loop) {
	if !l.book.Record(t.id).GetClient() {
		delete(l.failures, t.id) // The outage may have caused a backoff.
		l.local(&env.Reachable{Peer: t.id})
	}
}

// dialedTask has the loop close a new connection once no link needs it.
type dialedTask struct{ id idspace.ID }

func (t dialedTask) run(l *loop) {
	l.dialed[t.id] = true
	delete(l.failures, t.id)
}

// releaseTask closes the idle connections that this node has dialed to its seeds.
type releaseTask struct{ ids []idspace.ID }

func (t releaseTask) run(l *loop) {
	for _, id := range t.ids {
		_, used := l.uses[id]
		k := l.links[id]
		if used || k == nil || !l.dialed[id] || l.clock.now().Sub(k.lastUsed) < minSeedIdle {
			continue
		}
		l.remove(k)
		if l.host.MayClose(nodehost.Unused) {
			l.jobs.Go(func() { l.conns.closeLinkOnlyConns(k.peer) })
		}
	}
}
