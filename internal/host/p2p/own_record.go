package p2p

import (
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// signed reports whether an update of this node's record succeeded, and logs err if it did not.
func signed(err error) bool {
	if err != nil {
		logger.Errorw("cannot sign this node's record", "error", err)
	}
	return err == nil
}

// announce passes this node's updated record to the state machine. chain is the new lease, or nil
// if the lease is unchanged.
func (n *Node) announce(chain *lease.Chain) {
	n.post(&env.SelfChanged{Record: n.selfRecord.Signed(), Lease: chain})
}

// nextGeneration returns a generation higher than above. A failure to persist it is only logged.
func (n *Node) nextGeneration(above uint64) uint64 {
	generation, err := n.saved.NextGeneration(n.jobs.Context(), time.Now(), above)
	if err != nil {
		logger.Warnw("cannot save the generation", "network", n.cfg.Network, "error", err)
	}
	return max(generation, above+1)
}

// reopenLinks closes all links. The next message to each peer opens a new stream, which starts with
// this node's current record.
func (n *Node) reopenLinks() {
	n.loop.inspect(func(l *loop) {
		for _, k := range l.links {
			l.remove(k)
		}
	})
}

// setRouters stores the routers of this client in its record, and makes them its relays.
func (l *loop) setRouters(ids []idspace.ID) {
	var relays []peer.ID
	for _, id := range ids {
		if p, ok := l.peer(id); ok {
			relays = append(relays, p)
		}
	}
	l.traversal.SetRouters(relays)
	if signed(l.selfRecord.SetRouters(ids)) {
		l.pending = append(l.pending, &env.SelfChanged{Record: l.selfRecord.Signed()})
	}
}
