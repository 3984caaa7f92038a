package multicast

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// OnMulticast handles a multicast from a neighbor. It acknowledges receipt immediately, and
// acknowledges again when this node's subtree is complete.
func (c *Caster) OnMulticast(e env.Env, neighbor idspace.ID, m *wire.Multicast) {
	if len(m.RelayTo) > 0 {
		c.relay(e, neighbor, m)
		return
	}
	from := senderOf(neighbor, m.RelayedFrom)
	if from.id == c.cfg.Self {
		e.Emit(&env.Dropped{Why: "multicast: invalid relayed sender", Peer: neighbor})
		return
	}
	if known := c.multicasts[m.Call]; known != nil {
		c.onDuplicate(e, known, from, m)
		return
	}
	s := c.newState(e, from, m)
	if !c.wellFormed(m) || !c.originMatches(e, s) || !c.register(e.Now(), s) {
		from.ack(e, &wire.MulticastAck{Call: m.Call, Done: true, Failed: 1})
		return
	}
	from.ack(e, &wire.MulticastAck{Call: m.Call})
	c.begin(e, s)
}

// wellFormed reports whether m has a payload, and a valid prefix length and level.
func (c *Caster) wellFormed(m *wire.Multicast) bool {
	return (m.Insertion != nil || m.Announcement != nil || m.Question != nil) && m.Level >= m.Digits && int(m.Digits) <= c.Tables.Space.Digits()
}

// originMatches checks that the sender's signed record, if there is one, matches this multicast.
// The host has already verified the signature.
func (c *Caster) originMatches(e env.Env, s *multicastState) bool {
	if a := s.appMessage(); a.GetOrigin() == nil || a.Origin.Covers(c.originOf(s.msg, a)) {
		return true
	}
	e.Emit(&env.Dropped{Why: "multicast: origin record of another message", Peer: s.payer})
	return false
}

// timeFor returns the timeout that m requests.
func (c *Caster) timeFor(m *wire.Multicast) time.Duration {
	if m.DeadlineMs == 0 {
		return baseTimeout
	}
	timeout := time.Duration(m.DeadlineMs) * time.Millisecond
	if m.Insertion != nil {
		return min(timeout, baseTimeout)
	}
	return timeout
}

// onDuplicate handles a multicast that this node has seen before: a poll for progress, a second
// copy, or a request to take over a dead node's subtree.
//
// The parent (the first sender) is told the progress, and finally the counts. Other senders learn
// only that this node has handled the message itself, and get no counts. If they also waited for
// this node's subtree, two nodes that forward to each other would deadlock until the deadline. Such
// a cycle can arise when an acknowledgement is late, so that the message is sent to two nodes of
// the same slot.
func (c *Caster) onDuplicate(e env.Env, own *multicastState, from peer, m *wire.Multicast) {
	for _, p := range own.parts() {
		p.awaited = true
	}
	s := own.partFor(from.id)
	if s != nil && (from.via.IsZero() || !c.Tables.Map.Has(from.id)) { // Any neighbor can claim to relay.
		s.via = from.via
	}
	if len(m.Gone) > 0 && c.takeOver(e, own, from, m) {
		return
	}
	switch {
	case s != nil && s.ended:
		from.ack(e, c.finalAck(s))
	case s == nil && (own.ended || own.localDone):
		from.ack(e, &wire.MulticastAck{Call: own.call, Done: true, Alone: own.sum.Alone})
	default:
		from.ack(e, &wire.MulticastAck{Call: own.call})
		if s == nil && len(own.otherSenders) < maxOtherSenders {
			own.otherSenders = append(own.otherSenders, from)
		}
	}
}

// maxOtherSenders limits how many senders of duplicates are told when a multicast is complete here.
const maxOtherSenders = 16

// begin handles the multicast s locally, and forwards it to this node's children in the tree.
func (c *Caster) begin(e env.Env, s *multicastState) {
	left := s.deadline.Sub(e.Now())
	if left > baseTimeout {
		e.SetTimer(s.timer(timerLease), baseTimeout)
	}
	if s.msg.Question != nil {
		left -= mergeReserve(left)
	}
	e.SetTimer(s.timer(timerEnd), left)
	switch {
	case s.level >= s.below:
		// This node has taken over a dead node's subtree, but has already forwarded the message in all of
		// its levels. It only collects the counts.
	case !c.isTarget(s.msg):
		s.localDone = true
		s.branches = []*branch{{kind: onwardBranch}}
	case c.Tables.Client && !s.msg.Pinned: // a client knows only a few members, so one of them spreads the message
		c.startLocal(e, s)
		s.branches = []*branch{{kind: onwardBranch}}
	case s.msg.Pinned:
		c.startLocal(e, s)
	case !c.Router.Active():
		s.sum.Alone = true
		c.startLocal(e, s)
	case s.msg.Insertion == nil && e.Now() < c.filledAt:
		s.postponed = true
		c.startLocal(e, s)
		e.SetTimer(s.timer(timerOpen), c.filledAt.Sub(e.Now()))
	default:
		c.startLocal(e, s)
		c.open(e, s)
		return
	}
	for _, b := range s.branches {
		c.assign(e, s, b)
	}
	c.finish(e, s)
}

// open forwards s to this node's subtree.
func (c *Caster) open(e env.Env, s *multicastState) {
	s.postponed, s.opened = false, true
	s.branches = c.openBranches(s)
	for _, b := range s.branches {
		c.assign(e, s, b)
	}
	if s.msg.Insertion != nil {
		c.relayInsertion(e, s)
	}
	c.sendToClients(e, s)
	c.finish(e, s)
}

// isTarget reports whether this node's ID has the prefix to which m is addressed.
func (c *Caster) isTarget(m *wire.Multicast) bool {
	return c.Tables.Space.CommonPrefix(c.cfg.Self, wire.ID(m.Prefix)) >= int(m.Digits)
}

// startLocal passes the message to package membership or to the application. It does nothing if s
// is a subtree taken over from a dead node, because this node has then handled the message before.
func (c *Caster) startLocal(e env.Env, s *multicastState) {
	if s.localDone {
		return
	}
	s.sum.Reached++
	if m := s.msg.Insertion; m != nil {
		e.Post(&env.Inserting{Spread: s.call, Insertion: m})
		s.localDone = !s.via.IsZero() // see relayInsertion
		return
	}
	a := s.appMessage()
	s.ticket = c.newTicket(s)
	e.Deliver(&env.Upcall{
		For: env.Multicast, Ticket: s.ticket, App: a.App, Key: wire.ID(s.msg.Prefix), Call: env.Call(s.call), ID: s.call,
		From: wire.ID(a.From), Origin: a.Origin, Payload: a.Payload, Deadline: s.deadline,
	})
}

// newTicket returns a new ticket for a call to the application, and registers it for s. The
// application's reply carries the ticket.
func (c *Caster) newTicket(s *multicastState) uint64 {
	c.lastTicket++
	c.tickets[c.lastTicket] = s
	return c.lastTicket
}

// OnInsertingDone is called when package membership has handled a multicast that announces a
// joining node.
func (c *Caster) OnInsertingDone(e env.Env, d *env.InsertingDone) {
	s := c.multicasts[d.Spread]
	if s == nil || s.ended || s.localDone {
		return
	}
	if d.Failed {
		s.sum.Failed++
	} else {
		s.sum.Handled++
	}
	c.finishLocal(e, s)
}

// finishLocal records that this node has handled the message. It notifies the nodes that sent
// duplicates, which do not wait for this node's subtree.
func (c *Caster) finishLocal(e env.Env, s *multicastState) {
	s.localDone = true
	c.finish(e, s)
	c.ackOtherSenders(e, s)
}

// OnHandlerReply handles a reply from the application. The application has either handled an
// announcement or a query, or merged the replies to a query.
func (c *Caster) OnHandlerReply(e env.Env, r *env.HandlerReply) {
	s := c.tickets[r.Ticket]
	delete(c.tickets, r.Ticket)
	if s == nil || s.ended {
		return
	}
	if r.Ticket == s.replies.ticket {
		c.onMerged(e, s, r)
		return
	}
	if s.localDone {
		return
	}
	if r.Refused == wire.Refusal_REFUSAL_NONE && r.Error == "" {
		s.sum.Handled++
		if s.msg.Question != nil {
			c.addReplies(e, s, replies{[][]byte{r.Payload}, []*wire.Source{sourceOf(c.cfg.Self, c.Tables.Space.Digits(), 1)}})
		}
	}
	c.finishLocal(e, s)
}
