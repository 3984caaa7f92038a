package multicast

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// branch is one child subtree of this node in a multicast tree.
type branch struct {
	kind         branchKind
	level        int           // for slotBranch: the level of the slot
	digit        idspace.Digit // for slotBranch: the digit of the slot
	tentative    bool          // only a candidate, which may be dead, suggests that the subtree has a node
	late         bool          // only tracks a replaced node, which may still respond
	to           idspace.ID    // the node responsible for the branch; zero while there is none
	via          idspace.ID    // the relay to that node; or zero
	relayed      []idspace.ID  // cut-off nodes that were sent the message through a relay
	tried        []idspace.ID  // nodes that did not respond
	slow         idspace.ID    // the last node that timed out and may still respond; or zero
	alone        []idspace.ID  // nodes that refused the message or could not forward it
	state        branchState
	refillChecks int  // times that the slot was found empty; see awaitRefill
	polled       bool // the node was asked for its progress and has not answered
	refused      bool // a node has refused the branch
	failed       bool // the subtree is already counted as failed

	counted   bool // the node's final acknowledgement reported at least one node reached
	elsewhere bool // the node reports its counts to a different parent

	// The remaining fields apply if the node responsible for the branch was declared dead.
	lost     bool // the node has not responded since; a response reopens the branch
	acked    bool // the node had acknowledged receipt of the message
	replaced bool // another node was asked to count the dead node's subtree
}

// sameSubtree reports whether b and o cover the same nodes.
func (b *branch) sameSubtree(o *branch) bool {
	sameSlot := b.kind == o.kind && b.level == o.level && b.digit == o.digit
	toOneNode := b.kind == pinnedBranch || b.kind == clientBranch
	return sameSlot && (!toOneNode || b.to == o.to)
}

type branchKind uint8

const (
	slotBranch   branchKind = iota // to one node of a routing table slot, which forwards the message
	pinnedBranch                   // to a joining node, which does not forward the message
	onwardBranch                   // toward the target prefix, from a client or a node outside it
	clientBranch                   // to a client of this node; see clients.go
)

type branchState uint8

const (
	sent     branchState = iota // no response yet
	received                    // the node has acknowledged receipt
	done                        // the subtree is complete, or no node can take it
)

// openBranches returns the branches (child subtrees) to which this node forwards s. There is one
// for each nonempty routing table slot in the levels that s covers, and one for each joining node
// that needs a copy. A slot whose last node has just died gets a branch too, because another node
// may fill the slot. So does an empty slot whose subtree is expected to have nodes, or has a
// cut-off node or a candidate, unless s is an insertion.
func (c *Caster) openBranches(s *multicastState) (branches []*branch) {
	m, space := c.Tables.Map, c.Tables.Space
	open := func(level int, d idspace.Digit) {
		b := &branch{kind: slotBranch, level: level, digit: d}
		if s.covers(level) && !slices.ContainsFunc(branches, b.sameSubtree) {
			branches = append(branches, b)
		}
	}
	for level := range m.Levels() {
		full := s.msg.Insertion == nil && c.expectsFullRow(level)
		for d := range idspace.Digit(space.Radix()) {
			if len(m.Slot(level, d)) > 0 || (full && d != space.Digit(c.cfg.Self, level)) {
				open(level, d)
			}
		}
	}
	openHoles := func(ids []idspace.ID) {
		for _, id := range ids {
			if m.FillsHole(id) {
				level := space.CommonPrefix(c.cfg.Self, id)
				open(level, space.Digit(id, level))
			}
		}
	}
	openHoles(wire.IDs(s.gone))
	if s.msg.Insertion == nil {
		openHoles(slices.DeleteFunc(slices.Clone(c.Tables.Away), func(id idspace.ID) bool { return c.Members.Reaches(id).IsZero() }))
		certain := len(branches)
		openHoles(c.Members.Candidates())
		for _, b := range branches[certain:] {
			b.tentative = true
		}
	}
	for _, id := range m.Pins() {
		if c.mustCopyTo(s, id) {
			branches = append(branches, &branch{kind: pinnedBranch, to: id})
		}
	}
	return branches
}

// covers reports whether this node forwards s in the given level of its routing table.
func (s *multicastState) covers(level int) bool { return s.level <= level && level < s.below }

// mustCopyTo reports whether this node must send a copy of s to the joining (pinned) node id. This
// is needed if s announces another joining node, because nodes that join concurrently must learn of
// each other (P2PSIM; Hildrum et al.).
//
// A member sends the copy only if id belongs in one of the routing table levels that s covers. If
// every member sent a copy to every joining node, a burst of joins would flood the joining nodes.
func (c *Caster) mustCopyTo(s *multicastState, id idspace.ID) bool {
	return s.msg.Insertion != nil && !s.inserts(id) && id != s.from &&
		c.Tables.Space.CommonPrefix(id, c.cfg.Self) >= s.level
}

// assign chooses a node to be responsible for the subtree b, and sends it the multicast. If no node
// is available, assign schedules a retry, or closes b if none can be expected.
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
			c.failBranch(s, b, "refused: too busy")
		case s.msg.Question != nil && c.mayHaveMore(s, b):
			c.failBranch(s, b, "no live node is known in this subtree")
		}
		c.close(e, s, b)
		return
	}
	b.to, b.via, b.state, b.polled = to, idspace.ID{}, sent, false
	if s.msg.Insertion == nil {
		b.via = c.Members.Reaches(to)
	}
	if to.IsZero() { // wait for a suspected node to recover, or for the slot to be refilled
		b.tried = nil
		e.SetTimer(branchTimer(s, b), retryInterval)
		return
	}
	b.tentative = false
	c.sendBranch(e, s, b)
	if !b.via.IsZero() {
		b.relayed = append(b.relayed, to)
		e.SetTimer(branchTimer(s, b), pollInterval)
		return
	}
	e.SetTimer(branchTimer(s, b), c.Links.Timeout(to))
}

// mayHaveMore reports whether the subtree b may contain nodes although this node knows of none.
// Except at the deepest level of the routing table, a slot's subtree usually has more nodes than
// the slot lists.
func (c *Caster) mayHaveMore(s *multicastState, b *branch) bool {
	switch {
	case b.late || b.tentative:
		return false
	case b.kind == onwardBranch:
		return s.hasDead(b)
	}
	return b.kind == slotBranch && b.level+1 < c.Tables.Map.Levels()
}

// awaitSlow keeps waiting for the node that timed out on branch b, after b is reassigned to the
// node other. It adds a separate branch for the slow node. That node may have forwarded the message
// after all, and the nodes that it reached first report their counts only to it.
func (c *Caster) awaitSlow(e env.Env, s *multicastState, b *branch, other idspace.ID) {
	if !b.slow.IsZero() && b.slow != other {
		l := &branch{kind: b.kind, level: b.level, digit: b.digit, late: true, to: b.slow}
		s.branches = append(s.branches, l)
		e.SetTimer(branchTimer(s, l), pollInterval)
	}
	b.slow = idspace.ID{}
}

// branchTimer returns the timer key of b. The key includes the ID of the node assigned to b, so all
// branches that have no node share one timer.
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
		Call: s.call, Prefix: s.msg.Prefix, Digits: s.msg.Digits, Level: level, Pinned: b.kind == pinnedBranch || b.kind == clientBranch,
		DeadlineMs: uint32(max(c.childTimeout(s, b.to, s.deadline.Sub(e.Now()))/time.Millisecond, 1)),
		Insertion:  s.msg.Insertion, Announcement: s.msg.Announcement, Question: s.msg.Question,
	}
	if b.kind == pinnedBranch {
		e.SendDial(b.to, m, env.Required) // a joining node is not a neighbor yet
		return
	}
	if s.msg.Insertion == nil {
		m.Gone = c.deadPredecessors(s, b)
	}
	peer{b.to, b.via}.send(e, m)
}

// childTimeout returns the timeout to give a child. left is the time until this node's deadline.
// The child gets less, so that its counts arrive in time. A query keeps a larger margin, because
// even partial replies are useful, and the message that carries them may need a retransmission.
func (c *Caster) childTimeout(s *multicastState, to idspace.ID, left time.Duration) time.Duration {
	margin := min(left, baseTimeout) / 8
	if s.msg.Question == nil {
		return left - margin
	}
	return left - max(margin, min(left/4, c.Links.Timeout(to)))
}

// next chooses the node for branch b. If there is none, retry reports whether one may become
// available later.
func (c *Caster) next(s *multicastState, b *branch) (to idspace.ID, retry bool) {
	switch {
	case b.late:
		return idspace.ID{}, false // the subtree already has a replacement node
	case b.kind == pinnedBranch:
		if len(b.tried) == 0 {
			return b.to, true
		}
		return idspace.ID{}, false // still joining; it learns of the new node from its surrogates
	case b.kind == onwardBranch:
		hop := c.Tables.Next(wire.ID(s.msg.Prefix), surrogate.Skip{Tried: b.tried, Excluded: append(s.excluded(b), wire.IDs(s.gone)...)})
		if hop.Rule == wire.Rule_RULE_ROOT { // this node knows no other node under the prefix
			to, retry = c.nextCutOff(s, b)
			return to, retry || (s.hasDead(b) && b.awaitRefill())
		}
		return hop.To, true
	}
	return c.nextOfSlot(s, b)
}

// nextOfSlot chooses the node for branch b from a routing table slot; the results are as for next.
// It prefers members, because joining nodes know few nodes of the subtree and get their own copy of
// every insertion anyway. It skips nodes that an ancestor in the multicast tree has declared dead.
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
	if !retry {
		spare, retry = c.nextCutOff(s, b)
	}
	if !retry && !b.tentative && len(nodes) == 0 && s.msg.Insertion == nil {
		retry = b.awaitRefill()
	}
	return spare, retry
}

// awaitRefill is called each time that the routing table slot of b is found empty. It reports
// whether to keep waiting for a new node to fill the slot.
func (b *branch) awaitRefill() bool {
	b.refillChecks++
	return b.refillChecks <= maxRefillChecks
}

// maxRefillChecks is how many times a branch checks whether its empty routing table slot has a
// new node. Table repair needs a moment to find one.
const maxRefillChecks = 5

// coveredBySlowNode reports whether branch b needs no other node, because a node that timed out
// earlier has since acknowledged the message and is forwarding it. This applies only to insertions
// (multicasts that announce a joining node). An application's multicast must count the nodes
// reached, so it still waits for the slot's suspected nodes.
func (s *multicastState) coveredBySlowNode(b *branch) bool {
	return s.msg.Insertion != nil && slices.ContainsFunc(s.branches, func(l *branch) bool {
		return l.late && l.state != sent && !l.lost && l.sameSubtree(b)
	})
}

// excluded returns the nodes that must not be chosen for branch b:
//   - Nodes that have refused the message or could not forward it.
//   - Slow or joining nodes that already have a branch of their own. Such a node would send a
//     single response for both branches.
func (s *multicastState) excluded(b *branch) []idspace.ID {
	ids := slices.Clone(b.alone)
	for _, o := range s.branches {
		if (o.kind == pinnedBranch || o.late) && !o.lost {
			ids = append(ids, o.to)
		}
	}
	return ids
}

// inserts reports whether s announces that node id is joining. That node itself gets no copy.
func (s *multicastState) inserts(id idspace.ID) bool {
	return s.msg.Insertion != nil && id == wire.ID(s.msg.Prefix)
}

// branchTimeout handles the timer of branch b. If the branch's node has acknowledged receipt of the
// message, it is asked for its progress. Otherwise it is replaced by another node. A cut-off node
// is always polled, because its relay reports its death.
func (c *Caster) branchTimeout(e env.Env, s *multicastState, b *branch) {
	switch {
	case b.kind == clientBranch:
		c.clientTimeout(e, s, b)
	case s.relaysInsertion(b):
		c.close(e, s, b)
	case b.to.IsZero():
		c.assign(e, s, b)
	case s.msg.Insertion == nil && !c.Members.Reaches(b.to).IsZero():
		b.via = c.Members.Reaches(b.to)
		peer{b.to, b.via}.send(e, s.pollMessage())
		e.Post(&env.Unheard{Peer: b.via})
		e.SetTimer(branchTimer(s, b), pollInterval)
	case b.polled: // the poll is unanswered, so the node may have died
		b.polled = false
		e.Post(&env.Missed{Peer: b.to})
		e.SetTimer(branchTimer(s, b), pollInterval)
	case b.state == received || b.late:
		c.poll(e, s, b)
	default:
		e.Post(&env.Missed{Peer: b.to})
		c.replaceNode(e, s, b, false)
	}
}

// replaceNode gives branch b to another node, because the current one was declared dead (gone is
// true) or did not acknowledge in time. A response from the old node is still accepted, because a
// node that stalls for a second can be declared dead and then respond.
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

func (s *multicastState) pollMessage() *wire.Multicast {
	return &wire.Multicast{Call: s.call, Prefix: s.msg.Prefix, Digits: s.msg.Digits, Level: s.msg.Digits}
}

// poll asks the node responsible for branch b for its progress. If that node is no longer in the
// neighbor map, the link may be closed, so the node is dialed.
func (c *Caster) poll(e env.Env, s *multicastState, b *branch) {
	send := e.Send
	if !c.Tables.Map.Has(b.to) {
		send = func(to idspace.ID, m wire.Message) { e.SendDial(to, m, env.Required) }
	}
	send(b.to, s.pollMessage())
	b.polled = true
	e.SetTimer(branchTimer(s, b), c.Links.Timeout(b.to))
}
