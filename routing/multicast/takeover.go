package multicast

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Takeover: when a node dies, the counts of its subtree are lost. The dead node's parent then sends
// the message to another node of the same slot, together with the IDs of the dead nodes. That node
// spreads the message through the subtree again. A node that already has the message reacts as
// follows:
//   - If its parent is one of the dead nodes, it reports its counts to the new sender instead.
//   - Otherwise it keeps reporting to its parent. It also forwards the message in the routing table
//     levels that it did not cover before, because a node there may have lost its parent.
//
// If no node replaces a dead one, the dead node's subtree counts as failed.

// maxTakenOver is the maximum number of subtrees of one multicast that a node takes over.
const maxTakenOver = 32

// takeOver handles a request m to take over a dead node's subtree, at a node that already has the
// message. It reports whether it has responded to m. It returns false if there is nothing to take
// over, because all nodes that m covers already report to live parents.
func (c *Caster) takeOver(e env.Env, own *multicastState, from peer, m *wire.Multicast) bool {
	s := c.newState(e, from, m)
	s.localDone, s.below = true, own.level
	for _, p := range own.parts() {
		s.below = min(s.below, p.level)
		if p.into == nil && p.from != c.cfg.Self && slices.Contains(wire.IDs(m.Gone), p.from) {
			s.inherited = append(s.inherited, p)
		}
	}
	if len(s.inherited) == 0 && (s.level >= s.below || own.partFor(from.id) != nil) {
		return false
	}
	s.key = e.Rand().Uint64()
	if m.Insertion != nil || !c.wellFormed(m) || !c.originMatches(e, s) || len(own.takenOver) == maxTakenOver || !c.register(e.Now(), s) {
		from.ack(e, &wire.MulticastAck{Call: m.Call, Done: true, Failed: 1})
		return true
	}
	own.takenOver = append(own.takenOver, s)
	from.ack(e, &wire.MulticastAck{Call: m.Call})
	for _, p := range s.inherited {
		p.into = s
		if p.ended {
			c.inherit(e, p)
		}
	}
	c.begin(e, s)
	return true
}

// inherit adds the counts and replies of p, whose parent has died, to p.into. That state reports
// them to the node that has replaced the dead parent.
func (c *Caster) inherit(e env.Env, p *multicastState) {
	if s := p.into; !s.ended {
		sums := c.finalAck(p)
		s.addSums(sums)
		p.replies = replySet{}
		c.addReplies(e, s, replies{sums.Answers, sums.Sources})
	}
}

// parts returns all of this node's states for a multicast: s itself, followed by one state for each
// subtree taken over from a dead node.
func (s *multicastState) parts() []*multicastState {
	return append([]*multicastState{s}, s.takenOver...)
}

// partFor returns the newest of this node's states for the multicast (see parts) whose parent is
// node id, or nil if there is none.
func (s *multicastState) partFor(id idspace.ID) *multicastState {
	for _, p := range slices.Backward(s.parts()) {
		if p.from == id && p.into == nil {
			return p
		}
	}
	return nil
}

// recordDead records that node id has died while responsible for the subtree of b. It adds a closed
// branch for the node, so that a late response can still be matched. was is the state of the node's
// branch when it died.
func (s *multicastState) recordDead(b *branch, id idspace.ID, was branchState) {
	s.branches = append(s.branches, &branch{
		kind: b.kind, level: b.level, digit: b.digit, late: true, to: id, state: done, lost: true, acked: was == received,
	})
}

// hasDead reports whether a node responsible for the subtree of b has died.
func (s *multicastState) hasDead(b *branch) bool {
	return slices.ContainsFunc(s.branches, func(l *branch) bool { return l.lost && l.sameSubtree(b) })
}

// deadPredecessors returns the packed IDs of the dead nodes that were responsible for the subtree
// of b. It also marks their branches as replaced. If such a node responds after all, only the node
// itself is then counted, not its subtree.
func (c *Caster) deadPredecessors(s *multicastState, b *branch) []byte {
	gone := slices.Clone(s.gone)
	for _, l := range s.branches {
		if l.lost && l.sameSubtree(b) && len(gone) < wire.MaxGone*idspace.Size {
			gone, l.replaced = append(gone, l.to[:]...), true
		}
	}
	return gone
}

// withoutSubtree handles the late acknowledgement a from a node that was declared dead and
// replaced. It returns counts for that node alone, because the node's subtree now reports to the
// replacement. For a query, the node's own reply cannot be separated from the merged replies, so
// the node is listed as unanswered.
func (c *Caster) withoutSubtree(s *multicastState, b *branch, a *wire.MulticastAck) *wire.MulticastAck {
	if s.msg.Question != nil {
		s.fail(b.to, c.Tables.Space.Digits(), "node was declared dead")
		return &wire.MulticastAck{Reached: 1}
	}
	return &wire.MulticastAck{Reached: 1, Handled: a.Handled / max(a.Reached, 1)}
}

// failDead counts the subtree of each dead node as failed, unless a replacement node has covered
// it. It does nothing for insertions (announcements of joining nodes), which do not track such
// subtrees.
func (c *Caster) failDead(s *multicastState) {
	if s.msg.Insertion != nil {
		return
	}
	for _, b := range s.branches {
		if (b.lost || b.replaced) && !s.isCovered(b) {
			c.failBranch(s, b, "node died before it replied")
		}
	}
	if own := c.multicasts[s.call]; own != nil && own != s && slices.ContainsFunc(own.parts(), (*multicastState).orphaned) {
		s.fail(c.cfg.Self, s.level, "several nodes on the path have died")
	}
}

// isCovered reports whether the subtree of a dead node is accounted for: either other nodes have
// counted it, or the dead node never received the message.
func (s *multicastState) isCovered(dead *branch) bool {
	counted, elsewhere := false, false
	for _, b := range s.branches {
		if b.sameSubtree(dead) {
			counted, elsewhere = counted || b.counted, elsewhere || b.elsewhere
		}
	}
	if dead.acked {
		return counted && dead.replaced
	}
	return counted || !elsewhere
}

// orphaned reports whether the parent of s has died and no replacement has asked for the counts of
// s.
func (s *multicastState) orphaned() bool { return s.fromDied && s.into == nil }
