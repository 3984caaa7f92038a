package multicast

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// branch is one child subtree of this node in a multicast tree.
type branch struct {
	kind         branchKind
	level        int           // for slotBranch: the level of the slot
	digit        idspace.Digit // for slotBranch: the digit of the slot
	late         bool          // tracks a slow or presumed-dead node that has been replaced
	to           idspace.ID    // the node responsible for the branch; zero while there is none
	tried        []idspace.ID  // nodes that did not respond
	slow         idspace.ID    // the last node that timed out and may still respond; or zero
	alone        []idspace.ID  // nodes that could not forward the message, or refused it
	state        branchState
	refillChecks int  // number of times that the branch had no candidate node
	polled       bool // a progress poll is unanswered
	refused      bool // a node has refused the branch
	failed       bool // the subtree is already counted as failed

	counted   bool // the node's final acknowledgement counted at least one node
	elsewhere bool // the node reports its counts to a different parent

	// The remaining fields describe a node that was declared dead.
	lost     bool // it has not responded since; a response reopens the branch
	acked    bool // it had acknowledged receipt of the message
	replaced bool // another node was asked to count its subtree
}

// sameSubtree reports whether b and o cover the same nodes.
func (b *branch) sameSubtree(o *branch) bool {
	return b.kind == o.kind && b.level == o.level && b.digit == o.digit && (b.kind != pinnedBranch || b.to == o.to)
}

type branchKind uint8

const (
	slotBranch   branchKind = iota // to one node of a slot, which forwards the message
	pinnedBranch                   // to a joining node, which does not forward it
	onwardBranch                   // toward the prefix, from a client or a node outside the prefix
)

type branchState uint8

const (
	sent     branchState = iota // no response yet
	received                    // the node has acknowledged receipt
	done                        // the subtree is complete, or no node can take it
)

// openBranches returns the branches of a member: one for each nonempty slot in the levels that s
// covers, and one for each pinned node that needs a copy. A slot whose last node has just died is
// included, because another node may fill it.
func (c *Caster) openBranches(s *multicastState) (branches []*branch) {
	m, space := c.Tables.Map, c.Tables.Space
	open := func(level int, d idspace.Digit) {
		b := &branch{kind: slotBranch, level: level, digit: d}
		if level >= s.level && level < s.below && !slices.ContainsFunc(branches, b.sameSubtree) {
			branches = append(branches, b)
		}
	}
	for level := range m.Levels() {
		for d := range idspace.Digit(space.Radix()) {
			if len(m.Slot(level, d)) > 0 {
				open(level, d)
			}
		}
	}
	for _, id := range wire.IDs(s.gone) {
		if m.FillsHole(id) {
			level := space.CommonPrefix(c.cfg.Self, id)
			open(level, space.Digit(id, level))
		}
	}
	for _, id := range m.Pins() {
		if c.mustCopyTo(s, id) {
			branches = append(branches, &branch{kind: pinnedBranch, to: id})
		}
	}
	return branches
}

// mustCopyTo reports whether this node must send an insertion to the pinned node id. Nodes that
// join concurrently must learn of each other (P2PSIM; Hildrum et al. §4.4). A member sends the copy
// only if the pinned node belongs in one of the levels that s covers. If every member sent a copy
// to every pinned node, a burst of joins would flood the joining nodes.
func (c *Caster) mustCopyTo(s *multicastState, id idspace.ID) bool {
	return s.msg.Insertion != nil && !s.inserts(id) && id != s.from &&
		c.Tables.Space.CommonPrefix(id, c.cfg.Self) >= s.level
}

// assign sends branch b to the next candidate node. Without a candidate, it waits for one or closes
// the branch.
func (c *Caster) assign(e env.Env, s *multicastState, b *branch) {
	if b.to != (idspace.ID{}) {
		e.StopTimer(branchTimer(s, b))
	}
	to, retry := c.next(s, b)
	if !to.IsZero() || !retry {
		c.awaitSlow(e, s, b, to)
	}
	if to.IsZero() && !retry {
		switch {
		case b.refused:
			c.failBranch(s, b, "refused: too busy, or of an older version")
		case s.msg.Question != nil && c.mayHaveMore(s, b):
			c.failBranch(s, b, "no live node is known in this subtree")
		}
		c.close(e, s, b)
		return
	}
	b.to, b.state, b.polled = to, sent, false
	if to.IsZero() { // wait for the suspects to be probed, or for the slot to be refilled
		b.tried = nil
		e.SetTimer(branchTimer(s, b), c.cfg.Again)
		return
	}
	c.sendBranch(e, s, b)
	e.SetTimer(branchTimer(s, b), c.Links.Timeout(to))
}

// mayHaveMore reports whether the subtree of b may contain nodes although this node knows none.
// Except at the deepest level of the map, a slot usually covers several nodes.
func (c *Caster) mayHaveMore(s *multicastState, b *branch) bool {
	switch {
	case b.late:
		return false
	case b.kind == onwardBranch:
		return s.hasDead(b)
	}
	return b.kind == slotBranch && b.level+1 < c.Tables.Map.Levels()
}

// awaitSlow adds a separate branch for the slow node of b when b is reassigned to other. The slow
// node may have received and forwarded the message after all, and the nodes that it reached first
// report only to it.
func (c *Caster) awaitSlow(e env.Env, s *multicastState, b *branch, other idspace.ID) {
	if !b.slow.IsZero() && b.slow != other {
		l := &branch{kind: b.kind, level: b.level, digit: b.digit, late: true, to: b.slow}
		s.branches = append(s.branches, l)
		e.SetTimer(branchTimer(s, l), c.cfg.Poll)
	}
	b.slow = idspace.ID{}
}

// branchTimer returns the timer key of b. It includes the branch's node, so branches without a node
// share one timer.
func branchTimer(s *multicastState, b *branch) env.TimerKey {
	return env.TimerKey{Machine: env.Multicast, What: timerBranch, N: s.key, Peer: b.to}
}

// sendBranch sends the multicast to the node responsible for b.
func (c *Caster) sendBranch(e env.Env, s *multicastState, b *branch) {
	level := uint32(s.level)
	if b.kind == slotBranch {
		level = uint32(b.level) + 1
	}
	m := &wire.Multicast{
		Call: s.call, Prefix: s.msg.Prefix, Digits: s.msg.Digits, Level: level, Pinned: b.kind == pinnedBranch,
		DeadlineMs: uint32(max(c.childTimeout(s, b.to, s.deadline.Sub(e.Now()))/time.Millisecond, 1)),
		Insertion:  s.msg.Insertion, Announcement: s.msg.Announcement, Question: s.msg.Question,
	}
	if b.kind == pinnedBranch {
		e.SendDial(b.to, m) // a joining node is not a neighbor yet
		return
	}
	if s.msg.Insertion == nil {
		m.Gone = c.deadPredecessors(s, b)
	}
	e.Send(b.to, m)
}

// childTimeout returns the part of the remaining time left that a child gets, so that its counts
// return before this node's deadline. A query reserves more time, because even partial replies are
// useful and their message may need a retransmission.
func (c *Caster) childTimeout(s *multicastState, to idspace.ID, left time.Duration) time.Duration {
	if s.msg.Question == nil {
		return left - left/8
	}
	return left - max(left/8, min(left/4, c.Links.Timeout(to)))
}

// next chooses the node for branch b. If there is none, retry reports whether one may become
// available later.
func (c *Caster) next(s *multicastState, b *branch) (to idspace.ID, retry bool) {
	switch {
	case b.late:
		return idspace.ID{}, false // another node has taken over its slot
	case b.kind == pinnedBranch:
		if len(b.tried) == 0 {
			return b.to, true
		}
		return idspace.ID{}, false // not a member yet: its surrogates tell it about the joining node
	case b.kind == onwardBranch:
		hop := c.Tables.Next(wire.ID(s.msg.Prefix), surrogate.Skip{Tried: b.tried, Excluded: append(s.excluded(b), wire.IDs(s.gone)...)})
		if hop.Rule == wire.Rule_RULE_ROOT { // this node knows no other node under the prefix
			return idspace.ID{}, s.hasDead(b) && b.awaitRefill()
		}
		return hop.To, true
	}
	return c.nextOfSlot(s, b)
}

// nextOfSlot chooses the node for a slot branch, like next. It prefers members over joining nodes,
// which get a copy of every insertion anyway and know few nodes of the subtree. It skips nodes that
// an ancestor has declared dead.
func (c *Caster) nextOfSlot(s *multicastState, b *branch) (to idspace.ID, retry bool) {
	var spare idspace.ID
	excluded, gone := s.excluded(b), wire.IDs(s.gone)
	nodes := slices.DeleteFunc(slices.Clone(c.Tables.Map.Slot(b.level, b.digit)), func(n neighbormap.Neighbor) bool {
		return slices.Contains(gone, n.ID)
	})
	for _, n := range nodes {
		switch {
		case slices.Contains(excluded, n.ID), s.inserts(n.ID):
		case slices.Contains(b.tried, n.ID) || n.Suspect:
			retry = true
		case !c.Tables.Map.Pinned(n.ID):
			return n.ID, true
		case s.msg.Insertion == nil && spare.IsZero():
			spare, retry = n.ID, true
		}
	}
	if spare.IsZero() && s.coveredBySlowNode(b) {
		return idspace.ID{}, false
	}
	if len(nodes) == 0 && s.msg.Insertion == nil {
		retry = b.awaitRefill()
	}
	return spare, retry
}

// awaitRefill counts one check of an emptied slot, and reports whether to keep waiting for a
// replacement node.
func (b *branch) awaitRefill() bool {
	b.refillChecks++
	return b.refillChecks <= maxRefillChecks
}

// maxRefillChecks is how often a slot that has lost its last node is checked for a replacement,
// which takes a moment to find.
const maxRefillChecks = 5

// coveredBySlowNode reports whether s is an insertion that a slow node is already forwarding within
// the slot of b. There is then no need to wait for the slot's suspected nodes. An announcement does
// wait, because it counts the nodes reached.
func (s *multicastState) coveredBySlowNode(b *branch) bool {
	return s.msg.Insertion != nil && slices.ContainsFunc(s.branches, func(l *branch) bool {
		return l.late && l.state != sent && !l.lost && l.sameSubtree(b)
	})
}

// excluded returns the nodes that must not be chosen for b. These are the nodes that responded only
// for themselves, and the nodes that already have a separate branch (slow or pinned at the time),
// which would send a single response for both branches.
func (s *multicastState) excluded(b *branch) []idspace.ID {
	ids := slices.Clone(b.alone)
	for _, o := range s.branches {
		if (o.kind == pinnedBranch || o.late) && !o.lost {
			ids = append(ids, o.to)
		}
	}
	return ids
}

// inserts reports whether s announces the insertion of node id. That node itself gets no copy.
func (s *multicastState) inserts(id idspace.ID) bool {
	return s.msg.Insertion != nil && id == wire.ID(s.msg.Prefix)
}

// branchTimeout handles the timer of branch b. It polls a node that has acknowledged receipt, and
// replaces a node that has not.
func (c *Caster) branchTimeout(e env.Env, s *multicastState, b *branch) {
	switch {
	case b.to.IsZero():
		c.assign(e, s, b)
	case b.polled: // the poll is unanswered, so the node may have died
		b.polled = false
		e.Post(&env.Missed{Peer: b.to})
		e.SetTimer(branchTimer(s, b), c.cfg.Poll)
	case b.state == received || b.late:
		c.poll(e, s, b)
	default:
		e.Post(&env.Missed{Peer: b.to})
		c.replaceNode(e, s, b, false)
	}
}

// replaceNode reassigns b because its node was declared dead (gone) or did not acknowledge in time.
// The old node is still tracked, because a node that stalls for a second can be declared dead and
// then respond.
func (c *Caster) replaceNode(e env.Env, s *multicastState, b *branch, gone bool) {
	b.tried = append(b.tried, b.to)
	switch {
	case gone && b.late:
		b.lost, b.acked = true, b.state == received
	case gone && b.kind != pinnedBranch:
		s.recordDead(b, b.to, b.state)
	case !gone && b.kind != pinnedBranch:
		b.slow = b.to
	}
	c.assign(e, s, b)
}

// poll asks the node of b for its progress. It dials the node if that is no longer in the neighbor
// map, because the link may be closed.
func (c *Caster) poll(e env.Env, s *multicastState, b *branch) {
	send := e.Send
	if !c.Tables.Map.Has(b.to) {
		send = e.SendDial
	}
	send(b.to, &wire.Multicast{Call: s.call, Prefix: s.msg.Prefix, Digits: s.msg.Digits, Level: s.msg.Digits})
	b.polled = true
	e.SetTimer(branchTimer(s, b), c.Links.Timeout(b.to))
}
