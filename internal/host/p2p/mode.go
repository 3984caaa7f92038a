package p2p

import (
	"context"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/host/bootstrap"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// IsClient reports whether the node is a client, or will be one when it joins.
func (n *Node) IsClient() bool { return n.selfRecord.IsClient() }

// FreezeMode stops all changes between member and client mode. Call it before leaving the overlay.
func (n *Node) FreezeMode() { n.nat.Stop() }

// AwaitMode waits for a change between member and client mode, during which requests would fail.
func (n *Node) AwaitMode(ctx context.Context) error { return n.nat.AwaitChange(ctx) }

// natNode adapts a Node to nat.Node.
type natNode struct{ *Node }

func (n natNode) IsInterim() bool { return n.selfRecord.IsInterim() }

func (n natNode) Restart(client bool) { n.restartAs(client, false) }

func (n natNode) RestartInterim() { n.restartAs(false, true) }

// restartAs starts a new generation, so that peers discard their state about this node. It reopens
// all links, so that each peer receives the new record before any other message.
func (n natNode) restartAs(client, interim bool) {
	defer n.outages.wake.Notify()
	n.traversal.SetRouters(nil)
	chain, err := n.selfRecord.Restart(n.nextGeneration(n.selfRecord.Stamp().Generation), client, interim)
	if signed(err) {
		n.announce(chain)
		n.reopenLinks()
	}
}

// Neighbors implements nat.Node.
func (n natNode) Neighbors() (ids []idspace.ID, joined bool) {
	n.Inspect(func(core *node.Node) {
		joined = core.Active()
		for _, r := range core.Neighborhood(bootstrap.MaxNeighborSeeds) {
			if rec, err := r.Node(); err == nil {
				ids = append(ids, rec.ID())
			}
		}
	})
	return ids, joined
}
