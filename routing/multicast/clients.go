package multicast

import (
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// Clients are in no neighbor map, so their routers send them an application's multicast. A client
// gets a copy from each router, and reports its counts to the first.
//
// This covers only multicasts to all nodes. The routers of the clients under a prefix are mostly
// not under that prefix, so the origin sends to those clients itself.

// sendToClients adds a branch to s for each client of this node, and sends them the message.
func (c *Caster) sendToClients(e env.Env, s *multicastState) {
	takenOver := s.key != s.call
	if c.Clients == nil || s.msg.Digits > 0 || s.appMessage() == nil || takenOver {
		return
	}
	for _, id := range c.Clients.All() {
		if id != s.from && id != wire.ID(s.appMessage().From) {
			b := &branch{kind: clientBranch, to: id}
			s.branches = append(s.branches, b)
			c.sendBranch(e, s, b)
			e.SetTimer(branchTimer(s, b), c.Links.Timeout(id))
		}
	}
}

// failForClient adds this node's doubt to the result for a client, which has no evidence of a
// partition itself.
func (c *Caster) failForClient(e env.Env, s *multicastState) {
	isOnlyTarget := int(s.msg.Digits) == c.Tables.Space.Digits() && s.sum.Reached > 0
	if c.Absence == nil || !c.Clients.Has(s.from) || isOnlyTarget {
		return
	}
	if doubt := c.Absence.Doubt(e.Now(), absence.Query{Requester: true, Members: true}); doubt != absence.None {
		s.sum.Failed = sum(s.sum.Failed, 1)
		s.replies.addUnanswered(wire.ID(s.msg.Prefix), int(s.msg.Digits), absence.OfRouter+doubt.String())
	}
}

// clientTimeout handles the timer of a branch to a client. No other node can take the branch, so
// this node waits for as long as the link lasts. A client that has never acknowledged counts as
// gone, like a member that has died; if it is alive, its other router reaches it.
func (c *Caster) clientTimeout(e env.Env, s *multicastState, b *branch) {
	if !c.Clients.Has(b.to) {
		if b.state == received {
			c.failBranch(s, b, "client disconnected before it replied")
		}
		c.close(e, s, b)
		return
	}
	if b.polled || b.state == sent {
		e.Post(&env.Missed{Peer: b.to})
	}
	e.Send(b.to, &wire.Multicast{Call: s.call, Prefix: s.msg.Prefix})
	b.polled = true
	e.SetTimer(branchTimer(s, b), max(c.Links.Timeout(b.to), retryInterval))
}

// onClientAck handles the final acknowledgement of a client. It counts as one node at most.
func (c *Caster) onClientAck(e env.Env, s *multicastState, b *branch, a *wire.MulticastAck) {
	own := &wire.MulticastAck{Reached: min(a.Reached, 1), Handled: min(a.Handled, a.Reached, 1)}
	if own.Handled > 0 && len(a.Answers) > 0 {
		c.addReplies(e, s, replies{a.Answers[:1], []*wire.Source{sourceOf(b.to, c.Tables.Space.Digits(), 1)}})
	}
	s.addSums(own)
	if a.Failed > 0 {
		c.failBranch(s, b, "client did not handle the message in time")
	}
	c.close(e, s, b)
}
