package multicast

import (
	"math"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// OnMulticastAck handles a child's acknowledgement of receipt, or the final counts of its subtree.
func (c *Caster) OnMulticastAck(e env.Env, neighbor idspace.ID, a *wire.MulticastAck) {
	if len(a.RelayTo) > 0 {
		c.relayAck(e, neighbor, a)
		return
	}
	own := c.multicasts[a.Call]
	if own == nil {
		return
	}
	from := senderOf(neighbor, a.RelayedFrom)
	s, b := own.branchOf(from.id)
	if b == nil || (!from.via.IsZero() && from.via != b.via) {
		return
	}
	b.lost, b.polled = false, false
	b.to, b.slow = from.id, idspace.ID{} // a slow node keeps its branch if it is not replaced yet
	if a.Done {
		c.onFinalAck(e, s, b, a)
		return
	}
	b.state = received
	e.SetTimer(branchTimer(s, b), pollInterval)
}

// branchOf returns the branch to which a response from node id belongs, and the multicastState that
// contains the branch. It prefers a branch that is still waiting to one whose node was declared
// dead.
func (s *multicastState) branchOf(id idspace.ID) (*multicastState, *branch) {
	for _, match := range []func(*branch) bool{
		func(b *branch) bool { return b.state != done && (b.to == id || b.slow == id) },
		func(b *branch) bool { return b.lost && b.to == id },
	} {
		for _, p := range s.parts() {
			if i := slices.IndexFunc(p.branches, match); i >= 0 {
				return p, p.branches[i]
			}
		}
	}
	return nil, nil
}

// onFinalAck handles a, the acknowledgement in which the child for branch b reports its result.
func (c *Caster) onFinalAck(e env.Env, s *multicastState, b *branch, a *wire.MulticastAck) {
	restarted := b.state == received && declines(a) // the node has restarted and lost the message
	switch {
	case b.kind == clientBranch:
		c.onClientAck(e, s, b, a)
	case restarted && s.msg.Insertion == nil:
		c.replaceNode(e, s, b, true)
	case s.relaysInsertion(b), b.late && a.Reached == 0 && len(a.Unanswered) == 0: // no copy received, or counted by another parent
		c.close(e, s, b)
	case declines(a) && !b.via.IsZero(): // if no other node takes the branch, failCutOff reports this one
		c.assign(e, s, b)
	case declines(a) && s.msg.Question != nil:
		b.alone, b.tried, b.refused = append(b.alone, b.to), append(b.tried, b.to), true
		c.assign(e, s, b)
	default:
		c.count(e, s, b, a)
	}
	c.finish(e, s)
}

// declines reports whether a child's acknowledgement a is a refusal of the multicast. The child is
// overloaded, and its subtree may be given to another node.
func declines(a *wire.MulticastAck) bool {
	return a.Reached == 0 && a.Failed > 0 && len(a.Unanswered) == 0
}

// count adds the counts and replies in a child's final acknowledgement a to s. If the child could
// not forward the message (a.Alone), the rest of its subtree is reassigned to another node.
func (c *Caster) count(e env.Env, s *multicastState, b *branch, a *wire.MulticastAck) {
	if b.replaced {
		a = c.withoutSubtree(s, b, a)
	}
	c.addReplies(e, s, c.repliesOf(s, b, a))
	s.addSums(a)
	b.counted, b.elsewhere = a.Reached > 0 && !b.replaced, a.Reached == 0
	if a.Alone && b.kind != pinnedBranch && !b.late {
		b.alone = append(b.alone, b.to)
		c.assign(e, s, b)
	} else {
		c.close(e, s, b)
	}
}

// addSums adds the counts and the unanswered subtrees of a to s.
func (s *multicastState) addSums(a *wire.MulticastAck) {
	s.sum.Reached = sum(s.sum.Reached, a.Reached)
	s.sum.Handled = sum(s.sum.Handled, a.Handled)
	s.sum.Failed = sum(s.sum.Failed, a.Failed)
	for _, u := range a.Unanswered {
		s.replies.addUnanswered(wire.ID(u.Prefix), int(u.Digits), u.Why)
	}
}

// sum adds two counts, saturating at math.MaxInt32 because peers can send any value.
func sum(a, b uint32) uint32 {
	return uint32(min(uint64(a)+uint64(b), math.MaxInt32))
}
