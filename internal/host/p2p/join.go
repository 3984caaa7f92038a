package p2p

import (
	"context"
	"fmt"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/bootstrap"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// minSeedIdle is how long the link to a seed must have been idle before it is released.
const minSeedIdle = time.Second

// Join joins the overlay of the given seeds, of Config.Seeds or of the saved neighbors, or creates
// a new overlay. See bootstrap.Bootstrapper.Join for the rules.
func (n *Node) Join(ctx context.Context, given []peer.AddrInfo) (*env.Outcome, error) {
	endJoin := n.nat.BeginJoin()
	defer endJoin()
	ctx, cancel := n.withTimeout(ctx)
	defer cancel()
	return n.bootstrap.Join(ctx, given)
}

// bootstrapNode adapts a Node to bootstrap.Node.
type bootstrapNode struct{ *Node }

// AddAddrs implements bootstrap.Node.
func (n bootstrapNode) AddAddrs(seed peer.AddrInfo) {
	n.book.AddSeed(seed)
	n.conns.clearDialBackoff(seed.ID)
}

// FirstReachable implements bootstrap.Node.
func (n bootstrapNode) FirstReachable(ctx context.Context, seeds []idspace.ID) (idspace.ID, bool) {
	results := make(chan idspace.ID, len(seeds)) // zero for a failure
	for _, id := range seeds {
		p, known := n.book.Peer(id)
		if !known || !n.jobs.Go(func() {
			if n.conns.dialPeer(ctx, id, p) != nil {
				id = idspace.ID{}
			}
			results <- id
		}) {
			results <- idspace.ID{}
		}
	}
	for range seeds {
		if id := <-results; !id.IsZero() {
			return id, true
		}
	}
	return idspace.ID{}, false
}

// StartJoin implements bootstrap.Node.
func (n bootstrapNode) StartJoin(ctx context.Context, seeds *env.Seeds) (func(context.Context) (*env.Outcome, error), error) {
	pending, err := n.Submit(ctx, func(call env.Call, _ mono.Time) env.Local {
		return &env.JoinRequest{Call: call, Seeds: seeds.IDs, More: seeds.More, Client: n.IsClient()}
	})
	if err != nil {
		return nil, err
	}
	return pending.Wait, nil
}

// UpdateSeeds implements bootstrap.Node.
func (n bootstrapNode) UpdateSeeds(seeds *env.Seeds) { n.post(seeds) }

// CreateOverlay implements bootstrap.Node.
func (n bootstrapNode) CreateOverlay(ctx context.Context) (*env.Outcome, error) {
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

// Isolated implements bootstrap.Node.
func (n bootstrapNode) Isolated() (isolated bool) {
	n.loop.inspect(func(l *loop) { isolated = len(l.uses) == 0 && (n.core == nil || n.core.Active()) })
	return isolated
}

// SaveNeighbors implements bootstrap.Node.
func (n bootstrapNode) SaveNeighbors() { n.Node.SaveNeighbors() }
