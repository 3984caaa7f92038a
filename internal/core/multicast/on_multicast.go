package multicast

import (
	"bytes"
	"crypto/sha256"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// OnMulticast takes a multicast from a neighbor: it acknowledges at once, and again when
// this node's part of the tree is done.
func (c *Caster) OnMulticast(e env.Env, from idspace.ID, m *wire.Multicast) {
	if known := c.multicasts[m.Call]; known != nil {
		c.onRepeat(e, known, from, m)
		return
	}
	s := c.newState(e, from, m)
	if !c.wellFormed(m) || !c.originMatches(e, from, s) || !c.register(s) {
		e.Send(from, &wire.MulticastAck{Call: m.Call, Done: true, Failed: 1})
		return
	}
	e.Send(from, &wire.MulticastAck{Call: m.Call})
	c.begin(e, s)
}

// wellFormed reports whether m has something to spread, and names rows that exist.
func (c *Caster) wellFormed(m *wire.Multicast) bool {
	return (m.Insertion != nil || m.Announcement != nil || m.Question != nil) && m.Level >= m.Digits && int(m.Digits) <= c.Tables.Space.Digits()
}

// originMatches checks an announcement that is signed: the record must belong to this message.
// The host has checked the signature itself.
func (c *Caster) originMatches(e env.Env, from idspace.ID, s *multicastState) bool {
	m, a := s.msg, s.toApplications()
	if a == nil || a.Origin == nil {
		return true
	}
	rec, err := a.Origin.Origin()
	hash := sha256.Sum256(a.Payload)
	if err == nil && rec.Network == c.cfg.Network && rec.Call == m.Call && bytes.Equal(rec.Key, m.Prefix) &&
		rec.App == a.App && bytes.Equal(rec.PayloadHash, hash[:]) {
		return true
	}
	e.Emit(&env.Dropped{Why: "multicast: origin record of another message", Peer: from})
	return false
}

// timeFor is how long m may take, as its sender says, within this node's bound.
func (c *Caster) timeFor(m *wire.Multicast) time.Duration {
	if m.DeadlineMs == 0 {
		return c.cfg.Life
	}
	return min(time.Duration(m.DeadlineMs)*time.Millisecond, c.cfg.Life)
}

// onRepeat answers a multicast that came before. The node that sent it first is told of the
// progress, and of the sums in the end. All others only hear that this node's own part is done,
// and count no nodes. If they waited for this node's branches as well, two nodes with a branch to
// each other would wait until the deadline. That can happen when an acknowledgement is late and
// two nodes of one slot have the message. If a node on the way has died, this one may have to take
// its place.
func (c *Caster) onRepeat(e env.Env, own *multicastState, from idspace.ID, m *wire.Multicast) {
	s := own.partFor(from)
	switch {
	case len(m.Gone) > 0 && c.takeOver(e, own, from, m):
	case s != nil && s.ended:
		e.Send(from, c.answer(s))
	case s != nil:
		e.Send(from, &wire.MulticastAck{Call: own.call})
	case own.ended, own.ownPartDone:
		e.Send(from, &wire.MulticastAck{Call: own.call, Done: true, Alone: own.sum.Alone})
	default:
		e.Send(from, &wire.MulticastAck{Call: own.call})
		if len(own.otherSenders) < maxOtherSenders {
			own.otherSenders = append(own.otherSenders, from)
		}
	}
}

// maxOtherSenders bounds the nodes, beside the first sender, that are told of the end of a
// multicast.
const maxOtherSenders = 16

// begin does this node's own part and opens the branches.
func (c *Caster) begin(e env.Env, s *multicastState) {
	left := s.deadline.Sub(e.Now())
	if s.msg.Question != nil {
		left -= mergeShare(left)
	}
	e.SetTimer(endTimer(s), left)
	switch {
	case s.level >= s.below: // nothing but what it has inherited
	case !c.isTarget(s.msg):
		s.ownPartDone = true
		s.branches = []*branch{{kind: onward}}
	case c.Tables.Client: // it knows its routers only
		c.startOwnPart(e, s)
		s.branches = []*branch{{kind: onward}}
	case s.msg.Pinned:
		c.startOwnPart(e, s)
	case !c.Router.Active():
		s.sum.Alone = true
		c.startOwnPart(e, s)
	case s.msg.Insertion == nil && e.Now() < c.settled:
		s.unopened = true
		c.startOwnPart(e, s)
		e.SetTimer(env.TimerKey{Machine: env.Multicast, What: timerOpen, N: s.key}, c.settled.Sub(e.Now()))
	default:
		c.startOwnPart(e, s)
		c.open(e, s)
		return
	}
	for _, b := range s.branches {
		c.assign(e, s, b)
	}
	c.finish(e, s)
}

// open passes a multicast on to this node's part of the tree.
func (c *Caster) open(e env.Env, s *multicastState) {
	s.unopened, s.branches = false, c.openBranches(s)
	for _, b := range s.branches {
		c.assign(e, s, b)
	}
	c.finish(e, s)
}

// isTarget reports whether this node is one of those that the multicast is for.
func (c *Caster) isTarget(m *wire.Multicast) bool {
	return c.Tables.Space.CommonPrefix(c.cfg.Self, wire.ID(m.Prefix)) >= int(m.Digits)
}

// startOwnPart has this node's membership or application handle the message, unless s is the part
// of another node.
func (c *Caster) startOwnPart(e env.Env, s *multicastState) {
	if s.ownPartDone {
		return
	}
	s.sum.Reached++
	if m := s.msg.Insertion; m != nil {
		e.Post(&env.Inserting{Spread: s.call, Insertion: m})
		return
	}
	a := s.toApplications()
	s.ticket = c.newTicket(s)
	e.Deliver(&env.Upcall{
		For: env.Multicast, Ticket: s.ticket, App: a.App, Key: wire.ID(s.msg.Prefix), Call: env.Call(s.call),
		From: wire.ID(a.From), Origin: a.Origin, Payload: a.Payload, Deadline: s.deadline,
	})
}

// newTicket names something of a multicast that the application gets.
func (c *Caster) newTicket(s *multicastState) uint64 {
	c.lastTicket++
	c.tickets[c.lastTicket] = s
	return c.lastTicket
}

// OnInsertingDone ends this node's own part of an insertion.
func (c *Caster) OnInsertingDone(e env.Env, d *env.InsertingDone) {
	s := c.multicasts[d.Spread]
	if s == nil || s.ended || s.ownPartDone {
		return
	}
	if d.Failed {
		s.sum.Failed++
	} else {
		s.sum.Handled++
	}
	c.finishOwnPart(e, s)
}

// finishOwnPart notes that this node has handled the message. Nodes that were not the first to
// send it wait for no more than that.
func (c *Caster) finishOwnPart(e env.Env, s *multicastState) {
	s.ownPartDone = true
	c.finish(e, s)
	c.answerOthers(e, s)
}

// OnHandlerReply ends this node's own part of an announcement or a question, or takes back merged
// answers.
func (c *Caster) OnHandlerReply(e env.Env, r *env.HandlerReply) {
	s := c.tickets[r.Ticket]
	delete(c.tickets, r.Ticket)
	if s == nil || s.ended {
		return
	}
	if r.Ticket == s.answers.ticket {
		c.onMerged(e, s, r)
		return
	}
	if s.ownPartDone {
		return
	}
	if r.Refused == wire.Refusal_REFUSAL_NONE && r.Error == "" {
		s.sum.Handled++
		if s.msg.Question != nil {
			c.addAnswers(e, s, r.Payload)
		}
	}
	c.finishOwnPart(e, s)
}
