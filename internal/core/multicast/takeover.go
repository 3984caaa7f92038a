package multicast

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A node that dies takes along the sums of its part of the tree. So another node of its slot gets
// the message, with the names of the dead, and spreads it within that part again. The nodes there
// may have it already, each with a part of its own:
//
//   - If a node has it from a dead one, its sums go to the new sender instead.
//   - If not, its sums go where they went before. But it also passes the message on in those rows
//     that it has left to others so far: one of these may have it from a dead node.
//
// Where nobody takes the place of a dead node, its part has failed.

// maxTakenOver is how many parts of one multicast a node takes over.
const maxTakenOver = 32

// takeOver gives this node the part of a dead one, although it has the message already. It reports
// whether m was answered. If not, living nodes count all that m asks for.
func (c *Caster) takeOver(e env.Env, own *multicastState, from idspace.ID, m *wire.Multicast) bool {
	s := c.newState(e, from, m)
	s.ownPartDone, s.below = true, own.level
	for _, p := range own.parts() {
		s.below = min(s.below, p.level)
		if p.into == nil && p.from != c.cfg.Self && slices.Contains(wire.IDs(m.Gone), p.from) {
			s.inherited = append(s.inherited, p)
		}
	}
	if len(s.inherited) == 0 && (s.level >= s.below || own.partFor(from) != nil) {
		return false
	}
	s.key = e.Rand().Uint64()
	if m.Insertion != nil || !c.wellFormed(m) || !c.originMatches(e, from, s) || len(own.takenOver) == maxTakenOver || !c.register(s) {
		e.Send(from, &wire.MulticastAck{Call: m.Call, Done: true, Failed: 1})
		return true
	}
	own.takenOver = append(own.takenOver, s)
	e.Send(from, &wire.MulticastAck{Call: m.Call})
	for _, p := range s.inherited {
		if p.into = s; p.ended {
			c.inherit(e, p)
		}
	}
	c.begin(e, s)
	return true
}

// inherit adds the sums of a part to the one that has taken its place.
func (c *Caster) inherit(e env.Env, p *multicastState) {
	if s := p.into; !s.ended {
		sums := c.answer(p)
		s.addSums(sums)
		p.answers = answers{}
		c.addAnswers(e, s, sums.Answers...)
	}
}

// parts lists what this node does for a multicast: its own part, then those that it has taken over.
func (s *multicastState) parts() []*multicastState {
	return append([]*multicastState{s}, s.takenOver...)
}

// partFor returns the latest part whose sums go to a node, nil if there is none.
func (s *multicastState) partFor(id idspace.ID) *multicastState {
	for _, p := range slices.Backward(s.parts()) {
		if p.from == id && p.into == nil {
			return p
		}
	}
	return nil
}

// noteDead notes that a node that had the part of b is taken for dead, and how far it was.
func (s *multicastState) noteDead(b *branch, id idspace.ID, was branchState) {
	s.branches = append(s.branches, &branch{
		kind: b.kind, level: b.level, digit: b.digit, late: true, to: id, state: done, lost: true, acked: was == received,
	})
}

// hasDead reports whether a node that had the part of b has died.
func (s *multicastState) hasDead(b *branch) bool {
	return slices.ContainsFunc(s.branches, func(l *branch) bool { return l.lost && l.samePart(b) })
}

// goneBefore lists the nodes that had a part of the tree before and have died. From now on, what
// they may still say counts for themselves alone.
func (c *Caster) goneBefore(s *multicastState, b *branch) []byte {
	gone := slices.Clone(s.gone)
	for _, l := range s.branches {
		if l.lost && l.samePart(b) && len(gone) < wire.MaxGone*idspace.Size {
			gone, l.replaced = append(gone, l.to[:]...), true
		}
	}
	return gone
}

// onlyItself is the answer of a node that was taken for dead, without the nodes that it has
// reached: these answer another one now. Of answers to a question, its own cannot be told from
// theirs.
func (c *Caster) onlyItself(s *multicastState, b *branch, a *wire.MulticastAck) *wire.MulticastAck {
	if s.msg.Question != nil {
		s.fail(b.to, c.Tables.Space.Digits(), "it was taken for dead")
		return &wire.MulticastAck{Reached: 1}
	}
	return &wire.MulticastAck{Reached: 1, Handled: a.Handled / max(a.Reached, 1)}
}

// failDead counts the parts of dead nodes that have failed. An insertion does not wait for them.
func (c *Caster) failDead(s *multicastState) {
	if s.msg.Insertion != nil {
		return
	}
	for _, b := range s.branches {
		if (b.lost || b.replaced) && !s.hasReplaced(b) {
			c.missing(s, b, "its node died before it had answered")
		}
	}
	if own := c.multicasts[s.call]; own != nil && own != s && slices.ContainsFunc(own.parts(), (*multicastState).orphaned) {
		s.fail(c.cfg.Self, s.level, "several nodes on the way have died")
	}
}

// hasReplaced reports whether other nodes have counted the part of a dead one, or it never had the
// message.
func (s *multicastState) hasReplaced(dead *branch) bool {
	counted, elsewhere := false, false
	for _, b := range s.branches {
		if b.samePart(dead) {
			counted, elsewhere = counted || b.counted, elsewhere || b.elsewhere
		}
	}
	if dead.acked {
		return counted && dead.replaced
	}
	return counted || !elsewhere
}

// orphaned reports whether the sums of s went to a node that has died, and nobody else has asked
// for them.
func (s *multicastState) orphaned() bool { return s.fromDied && s.into == nil }
