package p2p

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/bootstrap"
	"github.com/tapestry-dolr/tapestry/internal/host/nat"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

const (
	// minSeedIdle is how long the link to a seed must have been idle before it is released.
	minSeedIdle = time.Second
	// reservationTimeout is how long a client's Join waits for its first relay.
	reservationTimeout = 2 * time.Second
	// probeSeedTimeout is how long a node looks for a seed that can test its reachability.
	probeSeedTimeout = 2 * time.Second
	maxPublicSeeds   = 3
)

// Join joins the overlay of the given seeds, of Config.Seeds or of the saved neighbors, or creates
// a new overlay. See bootstrap.Bootstrapper.Join for the rules.
func (n *Node) Join(ctx context.Context, given []peer.AddrInfo) (*env.Outcome, error) {
	if n.cfg.Roster.IsRemoved(n.self) {
		return nil, fmt.Errorf("%w: %w", bootstrap.ErrNotAdmitted, roster.ErrRemoved)
	}
	n.cfg.Roster.CatchUp()
	endJoin := n.nat.BeginJoin()
	defer endJoin()
	ctx, cancel := n.cfg.withTimeout(ctx)
	defer cancel()
	out, err := n.joinOrContinue(ctx, given)
	if err == nil && out.Status == env.OK && n.IsClient() {
		ctx, cancel := context.WithTimeout(ctx, reservationTimeout)
		defer cancel()
		n.traversal.AwaitReservation(ctx)
	}
	return out, err
}

// Bootstrapper returns the component that finds the node's overlay.
func (n *Node) Bootstrapper() *bootstrap.Bootstrapper { return n.bootstrap }

// bootstrapNode adapts a Node to bootstrap.Node.
type bootstrapNode struct{ *Node }

// IsMember implements bootstrap.Node.
func (n bootstrapNode) IsMember(p peer.ID) bool { return n.gate.isMember(p) }

// DialedByMember implements bootstrap.Node. For a former client, such a dial is from a local peer,
// and no reason to found a regular overlay.
func (n bootstrapNode) DialedByMember() bool {
	return !n.selfRecord.IsInterim() && slices.ContainsFunc(n.host.Network().Conns(), func(c network.Conn) bool {
		return c.Stat().Direction == network.DirInbound && !c.Stat().Limited && n.gate.isMember(c.RemotePeer())
	})
}

// StartJoin implements bootstrap.Node. A node that a seed cannot dial back joins as a client. If no
// member takes it as one in half of the time, it joins as a member after all.
func (n bootstrapNode) StartJoin(ctx context.Context, seeds *env.Seeds) (func(context.Context) (*env.Outcome, error), error) {
	n.joinSeeds.Store(seeds)
	behindNAT, tentative := n.isIdle() && n.isBehindNAT(ctx, seeds.IDs), false
	pending, err := n.submitJoin(ctx, func() { tentative = behindNAT && n.nat.TryAsClient() })
	if err != nil {
		return nil, err
	}
	if !tentative {
		return pending.Wait, nil
	}
	return func(ctx context.Context) (*env.Outcome, error) {
		deadline, _ := ctx.Deadline()
		half, cancel := context.WithTimeout(ctx, time.Until(deadline)/2)
		defer cancel()
		out, err := pending.Wait(half)
		if err == nil && out.Status == env.OK || ctx.Err() != nil {
			return out, err
		}
		// If the first join has completed just too late, the second one reports that.
		if pending, err = n.submitJoin(ctx, func() { n.nat.EnsureMember() }); err != nil {
			return nil, err
		}
		return pending.Wait(ctx)
	}, nil
}

// submitJoin starts a join through the latest seeds. It first calls chooseMode, unless the node has
// already joined or is joining.
func (n bootstrapNode) submitJoin(ctx context.Context, chooseMode func()) (*Pending, error) {
	n.joinMu.Lock()
	defer n.joinMu.Unlock()
	if n.isIdle() {
		chooseMode()
	}
	return n.Submit(ctx, func(call env.Call, _ mono.Time) env.Local {
		seeds := n.joinSeeds.Load()
		return &env.JoinRequest{Call: call, Seeds: seeds.IDs, More: seeds.More, Client: n.IsClient()}
	})
}

// isIdle reports whether the node has neither joined nor is joining.
func (n bootstrapNode) isIdle() (idle bool) {
	n.loop.inspect(func(l *loop) { idle = n.core == nil || n.core.Idle() })
	return idle
}

// isBehindNAT reports whether a seed has failed to dial this host back.
func (n bootstrapNode) isBehindNAT(ctx context.Context, seeds []idspace.ID) bool {
	if n.cfg.Mode != nat.Auto || n.IsClient() || !n.traversal.WantsQuickProbe() {
		return false
	}
	dialing, cancel := context.WithTimeout(ctx, probeSeedTimeout)
	defer cancel()
	id, ok := n.FirstReachable(dialing, n.probeSeeds(seeds))
	p, _ := n.book.Peer(id)
	return ok && n.traversal.QuickProbe(ctx, p) == network.ReachabilityPrivate
}

// probeSeeds returns the seeds to dial for a test of this host's reachability. A private seed
// counts only if the join has to dial it anyway.
func (n bootstrapNode) probeSeeds(seeds []idspace.ID) []idspace.ID {
	if len(seeds) == 1 && slices.ContainsFunc(n.book.Addrs(seeds[0]), func(a multiaddr.Multiaddr) bool { return !manet.IsIPLoopback(a) }) {
		return seeds
	}
	public := slices.DeleteFunc(slices.Clone(seeds), func(id idspace.ID) bool { return !slices.ContainsFunc(n.book.Addrs(id), manet.IsPublicAddr) })
	return public[:min(len(public), maxPublicSeeds)]
}

// UpdateSeeds implements bootstrap.Node.
func (n bootstrapNode) UpdateSeeds(seeds *env.Seeds) {
	n.joinSeeds.Store(seeds)
	n.post(seeds)
}

// CreateOverlay implements bootstrap.Node. A former client founds an interim overlay, because its
// regular one probably continues elsewhere.
func (n bootstrapNode) CreateOverlay(ctx context.Context) (*env.Outcome, error) {
	_, joined := n.linked()
	if !joined && n.cfg.Mode == nat.Auto && n.Surroundings.wasClient() && !n.selfRecord.IsInterim() {
		natNode(n).RestartInterim()
	}
	if !n.nat.EnsureMember() {
		return nil, fmt.Errorf("%w: a client cannot found an overlay", bootstrap.ErrNoSeeds)
	}
	return n.Do(ctx, func(call env.Call, _ mono.Time) env.Local { return &env.JoinRequest{Call: call} })
}

// ReleaseSeeds implements bootstrap.Node. It closes only idle connections that a link has dialed.
func (n bootstrapNode) ReleaseSeeds(ids []idspace.ID) {
	var idle []peer.ID
	n.loop.inspect(func(l *loop) {
		for _, id := range ids {
			_, used := l.uses[id]
			if k := l.links[id]; !used && k != nil && l.dialed[id] && l.clock.now().Sub(k.lastUsed) >= minSeedIdle {
				l.remove(k)
				idle = append(idle, k.peer)
			}
		}
	})
	for _, p := range idle {
		if !n.host.ConnManager().IsProtected(p, "") {
			n.conns.closeLinkOnlyConns(p)
		}
	}
}

// Neighbors implements bootstrap.Node. A node that is cut off must keep looking for its overlay, so
// its fellow clients do not count.
func (n bootstrapNode) Neighbors() (ids []idspace.ID, joined bool) {
	ids, joined = n.linked()
	if n.CutOff() {
		ids = n.cutOff.regular(ids)
	}
	return ids, joined
}

// SaveNeighbors implements bootstrap.Node.
func (n bootstrapNode) SaveNeighbors() { n.SavedNeighbors.Save() }
