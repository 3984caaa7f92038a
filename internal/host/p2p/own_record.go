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

// maxGenerationRaises limits how often raiseGeneration takes effect. One raise is enough after the
// clock was set back, but two nodes with the same key would outbid each other forever.
const maxGenerationRaises = 3

// raiseGeneration raises this node's generation above former, which peers remember from an earlier
// run. That happens if the clock was ahead in that run and the saved generation has been lost.
func (n *Node) raiseGeneration(former uint64) {
	n.nat.Exclusive(func() {
		if n.selfRecord.Stamp().Generation > former || n.generationRaises == maxGenerationRaises {
			return
		}
		n.generationRaises++
		if !signed(n.selfRecord.SetGeneration(n.nextGeneration(former))) {
			return
		}
		logger.Warnw("this node had a higher generation before its restart, because its clock was ahead: continuing above that generation", "network", n.cfg.Network)
		n.reopenLinks()
		n.announce(nil)
	})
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
