package p2p

import (
	"time"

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

// nextGeneration returns a generation above another one. If it cannot be saved, that is logged.
func (n *Node) nextGeneration(above uint64) uint64 {
	generation, err := n.saved.NextGeneration(n.jobs.Context(), time.Now(), above)
	if err != nil {
		logger.Warnw("the generation cannot be saved", "network", n.cfg.Network, "error", err)
	}
	return max(generation, above+1)
}

// maxOvertaken is how often a node goes above a higher generation that others have seen. If its
// clock was set back, once is enough. Two nodes with one key would do it forever.
const maxOvertaken = 3

// overtake raises this node's generation above former, which peers remember from an earlier run.
// That happens if the clock was ahead in that run and the saved generation has been lost.
func (n *Node) overtake(former uint64) {
	n.nat.Exclusive(func() {
		if n.selfRecord.Stamp().Generation > former || n.overtaken == maxOvertaken {
			return
		}
		n.overtaken++
		if !signed(n.selfRecord.SetGeneration(n.nextGeneration(former))) {
			return
		}
		logger.Warnw("this node had a higher generation before its restart, because its clock was ahead: continuing above that generation", "network", n.cfg.Network)
		n.reopenLinks()
		n.announce(nil)
	})
}

// reopenLinks ends all links. The next messages open new streams, which begin with this node's
// present record.
func (n *Node) reopenLinks() {
	n.loop.inspect(func(l *loop) {
		for _, k := range l.links {
			l.remove(k)
		}
	})
}

// setRouters stores the routers of this client in its record.
func (l *loop) setRouters(ids []idspace.ID) {
	if signed(l.selfRecord.SetRouters(ids)) {
		l.pending = append(l.pending, &env.SelfChanged{Record: l.selfRecord.Signed()})
	}
}
