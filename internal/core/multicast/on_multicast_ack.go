package multicast

import (
	"math"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// OnMulticastAck takes a branch's acknowledgement, or the sums of its part of the tree.
func (c *Caster) OnMulticastAck(e env.Env, from idspace.ID, a *wire.MulticastAck) {
	own := c.multicasts[a.Call]
	if own == nil {
		return
	}
	s, b := own.branchOf(from)
	if b == nil {
		return
	}
	b.lost, b.polled = false, false
	b.to, b.slow = from, idspace.ID{} // while all others are suspected, the node that answers has the branch
	if a.Done {
		c.add(e, s, b, a)
		return
	}
	b.state = received
	e.SetTimer(branchTimer(s, b), c.cfg.Poll)
}

// branchOf finds the branch that a node answers. One that is under way goes before one whose node
// was taken for dead.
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

// add takes the sums of a branch.
func (c *Caster) add(e env.Env, s *multicastState, b *branch, a *wire.MulticastAck) {
	forgotten := b.state == received && declines(a) // its node was started again
	switch {
	case forgotten && s.msg.Insertion == nil:
		c.giveUp(e, s, b, true)
	case b.late && a.Reached == 0 && len(a.Unanswered) == 0: // it never got the message, or another counts it
		c.close(e, s, b)
	case declines(a) && s.msg.Question != nil:
		b.alone, b.tried, b.refused = append(b.alone, b.to), append(b.tried, b.to), true
		c.assign(e, s, b)
	default:
		c.count(e, s, b, a)
	}
	c.finish(e, s)
}

// declines reports whether a node answers that it does not have the message. It has too much to do,
// or knows no questions because it is of an older version: then another may take the branch.
func declines(a *wire.MulticastAck) bool {
	return a.Reached == 0 && a.Failed > 0 && len(a.Unanswered) == 0
}

// count adds the sums of a branch. A node that could not pass the message on has answered for
// itself only. Another one gets the rest, if there is one.
func (c *Caster) count(e env.Env, s *multicastState, b *branch, a *wire.MulticastAck) {
	if b.replaced {
		a = c.onlyItself(s, b, a)
	}
	c.addAnswers(e, s, a.Answers...)
	s.addSums(a)
	b.counted, b.elsewhere = a.Reached > 0 && !b.replaced, a.Reached == 0
	if a.Alone && b.kind != pinned && !b.late {
		b.alone = append(b.alone, b.to)
		c.assign(e, s, b)
	} else {
		c.close(e, s, b)
	}
}

// addSums adds the counts of a, and the parts that it names.
func (s *multicastState) addSums(a *wire.MulticastAck) {
	s.sum.Reached = sum(s.sum.Reached, a.Reached)
	s.sum.Handled = sum(s.sum.Handled, a.Handled)
	s.sum.Failed = sum(s.sum.Failed, a.Failed)
	for _, u := range a.Unanswered {
		s.answers.lacks(wire.ID(u.Prefix), int(u.Digits), u.Why)
	}
}

// sum adds counts. They come from a peer and may be anything, so the result is bounded.
func sum(a, b uint32) uint32 {
	return uint32(min(uint64(a)+uint64(b), math.MaxInt32))
}
