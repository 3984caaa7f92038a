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

// branch is a part of the tree below this node.
type branch struct {
	kind    branchKind
	level   int           // of a slot
	digit   idspace.Digit // of a slot
	late    bool          // its node was too slow or taken for dead, and another was asked in its place
	to      idspace.ID    // the node that has to answer now, zero while there is none
	tried   []idspace.ID  // nodes that did not answer
	slow    idspace.ID    // was asked last, and may still answer; zero if there is none
	alone   []idspace.ID  // nodes that have the message and could not pass it on, or have refused it
	state   branchState
	looked  int  // how often there was nobody for it
	polled  bool // its node was asked how far it is, and has not answered yet
	refused bool // a node has refused it
	failed  bool // its part is counted as failed

	counted   bool // its node has counted nodes
	elsewhere bool // its node has the message from another one, which counts it

	// Of a node that was taken for dead:
	lost     bool // it has not answered since; the branch is open again if it does
	acked    bool // it had acknowledged the message
	replaced bool // another node was asked to count those that it has reached
}

// samePart reports whether two branches are for the same nodes.
func (b *branch) samePart(o *branch) bool {
	return b.kind == o.kind && b.level == o.level && b.digit == o.digit && (b.kind != pinned || b.to == o.to)
}

type branchKind uint8

const (
	slot   branchKind = iota // to one node of a slot, which passes it on
	pinned                   // to a node that is being inserted, which does not pass it on
	onward                   // towards the prefix, from a node that is not under it, or from a client
)

type branchState uint8

const (
	asked    branchState = iota // no answer yet
	received                    // the node has acknowledged the message
	done                        // its part of the tree is finished, or nobody can take it
)

// openBranches lists the branches of a member: one for each slot in the rows of s, and one for each
// pinned node under the prefix. A slot whose last node has just died counts: another may fill it.
func (c *Caster) openBranches(s *multicastState) (branches []*branch) {
	m, space := c.Tables.Map, c.Tables.Space
	open := func(level int, d idspace.Digit) {
		b := &branch{kind: slot, level: level, digit: d}
		if level >= s.level && level < s.below && !slices.ContainsFunc(branches, b.samePart) {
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
			branches = append(branches, &branch{kind: pinned, to: id})
		}
	}
	return branches
}

// mustCopyTo reports whether this node has to give a pinned one the message, since nodes that are
// inserted at once must know each other (P2PSIM; Hildrum et al. §4.4). It has to if the pinned
// node belongs into a slot of the rows within which this node passes the message on. If all
// members copied to all pinned nodes, many that join at once would drown in copies.
func (c *Caster) mustCopyTo(s *multicastState, id idspace.ID) bool {
	return s.msg.Insertion != nil && !s.inserts(id) && id != s.from &&
		c.Tables.Space.CommonPrefix(id, c.cfg.Self) >= s.level
}

// assign gives a branch to the next node that can take it.
func (c *Caster) assign(e env.Env, s *multicastState, b *branch) {
	if b.to != (idspace.ID{}) {
		e.StopTimer(branchTimer(s, b))
	}
	to, left := c.next(s, b)
	if !to.IsZero() || !left {
		c.awaitSlow(e, s, b, to)
	}
	if to.IsZero() && !left {
		switch {
		case b.refused:
			c.missing(s, b, "refused: too busy, or of an older version")
		case s.msg.Question != nil && c.mayHaveMore(s, b):
			c.missing(s, b, "nobody is left there whom this node knows")
		}
		c.close(e, s, b)
		return
	}
	b.to, b.state, b.polled = to, asked, false
	if to.IsZero() { // heartbeat will tell whether the suspects live, or another node fills the slot
		b.tried = nil
		e.SetTimer(branchTimer(s, b), c.cfg.Again)
		return
	}
	c.sendBranch(e, s, b)
	e.SetTimer(branchTimer(s, b), c.Links.Timeout(to))
}

// mayHaveMore reports whether there may be nodes for a branch although this node knows none. Slots
// of all levels but the last have several as a rule.
func (c *Caster) mayHaveMore(s *multicastState, b *branch) bool {
	switch {
	case b.late:
		return false
	case b.kind == onward:
		return s.hasDead(b)
	}
	return b.kind == slot && b.level+1 < c.Tables.Map.Levels()
}

// awaitSlow gives the node that was too slow a branch of its own when b goes to another. If the
// slow node has the message after all, it has passed it on, and the nodes that it reached first
// answer only to it.
func (c *Caster) awaitSlow(e env.Env, s *multicastState, b *branch, other idspace.ID) {
	if !b.slow.IsZero() && b.slow != other {
		l := &branch{kind: b.kind, level: b.level, digit: b.digit, late: true, to: b.slow}
		s.branches = append(s.branches, l)
		e.SetTimer(branchTimer(s, l), c.cfg.Poll)
	}
	b.slow = idspace.ID{}
}

// branchTimer is keyed by the node asked, which is zero while a branch waits for one.
func branchTimer(s *multicastState, b *branch) env.TimerKey {
	return env.TimerKey{Machine: env.Multicast, What: timerBranch, N: s.key, Peer: b.to}
}

// sendBranch sends the message to the node that has the branch.
func (c *Caster) sendBranch(e env.Env, s *multicastState, b *branch) {
	level := uint32(s.level)
	if b.kind == slot {
		level = uint32(b.level) + 1
	}
	m := &wire.Multicast{
		Call: s.call, Prefix: s.msg.Prefix, Digits: s.msg.Digits, Level: level, Pinned: b.kind == pinned,
		DeadlineMs: uint32(max(c.childShare(s, b.to, s.deadline.Sub(e.Now()))/time.Millisecond, 1)),
		Insertion:  s.msg.Insertion, Announcement: s.msg.Announcement, Question: s.msg.Question,
	}
	if b.kind == pinned {
		e.SendDial(b.to, m) // it is no neighbor yet
		return
	}
	if s.msg.Insertion == nil {
		m.Gone = c.goneBefore(s, b)
	}
	e.Send(b.to, m)
}

// childShare is how much of the remaining time a branch gets, so that its sums are back in time. To
// a question, they count even if they are not complete, and a message may be lost on the way.
func (c *Caster) childShare(s *multicastState, to idspace.ID, left time.Duration) time.Duration {
	if s.msg.Question == nil {
		return left - left/8
	}
	return left - max(left/8, min(left/4, c.Links.Timeout(to)))
}

// next chooses the node that takes a branch. If there is none, left says whether there may be one
// later.
func (c *Caster) next(s *multicastState, b *branch) (to idspace.ID, left bool) {
	switch {
	case b.late:
		return idspace.ID{}, false // another has its slot
	case b.kind == pinned:
		if len(b.tried) == 0 {
			return b.to, true
		}
		return idspace.ID{}, false // it is no member: its surrogates tell it of the joining node
	case b.kind == onward:
		hop := c.Tables.Next(wire.ID(s.msg.Prefix), surrogate.Skip{Tried: b.tried, Excluded: append(s.excluded(b), wire.IDs(s.gone)...)})
		if hop.Rule == wire.Rule_RULE_ROOT { // this node knows nobody else who has the prefix
			return idspace.ID{}, s.hasDead(b) && b.lookAgain()
		}
		return hop.To, true
	}
	return c.nextOfSlot(s, b)
}

// nextOfSlot prefers members. A node that is being inserted gets a copy of every insertion
// anyway, and knows few of the nodes below. Nodes that another one has found dead are not asked.
func (c *Caster) nextOfSlot(s *multicastState, b *branch) (to idspace.ID, left bool) {
	var spare idspace.ID
	excluded, gone := s.excluded(b), wire.IDs(s.gone)
	nodes := slices.DeleteFunc(slices.Clone(c.Tables.Map.Slot(b.level, b.digit)), func(n neighbormap.Neighbor) bool {
		return slices.Contains(gone, n.ID)
	})
	for _, n := range nodes {
		switch {
		case slices.Contains(excluded, n.ID), s.inserts(n.ID):
		case slices.Contains(b.tried, n.ID) || n.Suspect:
			left = true
		case !c.Tables.Map.Pinned(n.ID):
			return n.ID, true
		case s.msg.Insertion == nil && spare.IsZero():
			spare, left = n.ID, true
		}
	}
	if spare.IsZero() && s.coveredByLatecomer(b) {
		return idspace.ID{}, false
	}
	if len(nodes) == 0 && s.msg.Insertion == nil {
		left = b.lookAgain()
	}
	return spare, left
}

// lookAgain reports whether to wait until another node fills the place of the dead.
func (b *branch) lookAgain() bool {
	b.looked++
	return b.looked <= maxLooks
}

// maxLooks is how often a slot is looked at that has lost its last node. It takes a moment until
// another one fills it.
const maxLooks = 5

// coveredByLatecomer reports whether a latecomer passes an insertion on within the slot of b.
// Then nobody needs to wait until it is known whether the others of the slot live. An
// announcement waits, because it counts them.
func (s *multicastState) coveredByLatecomer(b *branch) bool {
	return s.msg.Insertion != nil && slices.ContainsFunc(s.branches, func(l *branch) bool {
		return l.late && l.state != asked && !l.lost && l.samePart(b)
	})
}

// excluded lists the nodes that must not be asked for b: those that have answered for themselves
// alone, and those that have a branch of their own, because they would answer once for both. The
// latter were too slow, or were pinned when they got their copy, though they may be members by now.
func (s *multicastState) excluded(b *branch) []idspace.ID {
	ids := slices.Clone(b.alone)
	for _, o := range s.branches {
		if (o.kind == pinned || o.late) && !o.lost {
			ids = append(ids, o.to)
		}
	}
	return ids
}

// inserts reports whether s inserts id, which is not told of itself.
func (s *multicastState) inserts(id idspace.ID) bool {
	return s.msg.Insertion != nil && id == wire.ID(s.msg.Prefix)
}

// branchTimeout asks a branch for its progress if it has acknowledged the message, and gives it
// to another node if not.
func (c *Caster) branchTimeout(e env.Env, s *multicastState, b *branch) {
	switch {
	case b.to.IsZero():
		c.assign(e, s, b)
	case b.polled: // it may have died since
		b.polled = false
		e.Post(&env.Missed{Peer: b.to})
		e.SetTimer(branchTimer(s, b), c.cfg.Poll)
	case b.state == received || b.late:
		c.poll(e, s, b)
	default:
		e.Post(&env.Missed{Peer: b.to})
		c.giveUp(e, s, b, false)
	}
}

// giveUp asks another node in place of one that is gone or has not acknowledged in time. A node
// that got no processor for a second may be taken for dead, and answer then.
func (c *Caster) giveUp(e env.Env, s *multicastState, b *branch, gone bool) {
	b.tried = append(b.tried, b.to)
	switch {
	case gone && b.late:
		b.lost, b.acked = true, b.state == received
	case gone && b.kind != pinned:
		s.noteDead(b, b.to, b.state)
	case !gone && b.kind != pinned:
		b.slow = b.to
	}
	c.assign(e, s, b)
}

// poll asks a branch for its progress. Its node may have left the tables, and its link may be
// closed.
func (c *Caster) poll(e env.Env, s *multicastState, b *branch) {
	send := e.Send
	if !c.Tables.Map.Has(b.to) {
		send = e.SendDial
	}
	send(b.to, &wire.Multicast{Call: s.call, Prefix: s.msg.Prefix, Digits: s.msg.Digits, Level: s.msg.Digits})
	b.polled = true
	e.SetTimer(branchTimer(s, b), c.Links.Timeout(b.to))
}
