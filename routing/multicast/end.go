package multicast

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// close marks branch b as done and stops its timer.
func (c *Caster) close(e env.Env, s *multicastState, b *branch) {
	if !b.to.IsZero() { // branches without a node share a timer, which must keep running
		e.StopTimer(branchTimer(s, b))
	}
	b.state = done
}

// finish ends the multicast s at this node if nothing is outstanding: the message has been handled
// locally, all subtrees have reported, and the replies are merged.
func (c *Caster) finish(e env.Env, s *multicastState) {
	c.releaseJoiner(e, s)
	if s.ended || !s.localDone || s.postponed || slices.ContainsFunc(s.branches, s.waitsFor) {
		return
	}
	if !slices.ContainsFunc(s.inherited, func(p *multicastState) bool { return !p.ended }) && c.merge(e, s) {
		c.end(e, s)
	}
}

// waitsFor reports whether s must wait for branch b before it ends. The kinds of multicast differ
// for a node that has timed out and was replaced. An application's multicast counts the nodes
// reached, so it waits until that node responds or is declared dead. An insertion (the announcement
// of a joining node) waits only if that node has acknowledged receipt.
func (s *multicastState) waitsFor(b *branch) bool {
	givenUp := b.late && s.msg.Insertion != nil
	return b.state == received || (b.state == sent && !givenUp)
}

// expire handles the deadline of s, and counts the subtrees that have not reported as failed. For a
// query, expire is first called shortly before the deadline, to leave time for merging the replies
// received so far.
func (c *Caster) expire(e env.Env, s *multicastState) {
	for _, b := range s.branches {
		if s.waitsFor(b) && !s.relaysInsertion(b) {
			c.failBranch(s, b, "no answer in time")
		}
		c.close(e, s, b)
	}
	for _, p := range s.inherited {
		if !p.ended {
			s.fail(c.cfg.Self, p.level, "no answer in time")
		}
	}
	s.inherited = nil
	if s.postponed {
		s.sum.Failed++
		s.replies.failed = "node joined too recently to forward the query in time"
	}
	if s.msg.Question != nil && e.Now() < s.deadline {
		if !s.localDone {
			s.fail(c.cfg.Self, c.Tables.Space.Digits(), "no answer in time")
		}
		s.localDone, s.postponed = true, false
		e.SetTimer(s.timer(timerEnd), s.deadline.Sub(e.Now()))
		c.finish(e, s)
		return
	}
	if !s.localDone && s.msg.Insertion != nil {
		s.sum.Failed++
	}
	c.end(e, s)
}

// end marks s as ended, and reports its result to the parent or the local caller.
func (c *Caster) end(e env.Env, s *multicastState) {
	c.failDead(s)
	c.failCutOff(e, s)
	c.failForClient(e, s)
	s.ended, s.branches = true, nil
	c.charge(s, -1)
	delete(c.tickets, s.ticket)
	e.StopTimer(s.timer(timerEnd))
	if s.msg.Question != nil {
		c.finalizeReplies(s)
	}
	insertion := s.msg.Insertion != nil
	if insertion && c.isTarget(s.msg) {
		e.Post(&env.Unpinned{Node: wire.ID(s.msg.Prefix)})
	}
	switch {
	case s.into != nil:
		c.ackOtherSenders(e, s)
		c.inherit(e, s)
		c.finish(e, s.into)
	case s.from != c.cfg.Self:
		c.sendSum(e, s)
	case insertion && s.released:
	case insertion:
		e.StopTimer(s.timer(timerRelease))
		e.Post(&env.Inserted{
			Node: wire.ID(s.msg.Prefix), Insertion: s.msg.Insertion, Reached: int(s.sum.Reached), Failed: int(s.sum.Failed),
		})
	case s.appCall != 0:
		e.Deliver(&env.Outcome{Call: s.appCall, Spread: env.Spread{
			Reached: int(s.sum.Reached), Handled: int(s.sum.Handled), Failed: int(s.sum.Failed),
		}, Answers: s.replies.unmerged.answers, Sources: s.replies.unmerged.sources, Unanswered: s.replies.unanswered})
	}
	if s.from == c.cfg.Self {
		s.replies = replySet{} // free the replies even if the caller has canceled
	}
	s.msg = &wire.Multicast{} // free the payload; the state is kept to detect duplicates
}

// sendSum sends the final counts to the parent. Other nodes that sent this node the same multicast
// are told only that it is complete.
func (c *Caster) sendSum(e env.Env, s *multicastState) {
	peer{s.from, s.via}.ack(e, c.finalAck(s))
	c.ackOtherSenders(e, s)
	if len(s.replies.unmerged.answers) > 0 { // keep the replies while the parent may still poll for them
		e.SetTimer(s.timer(timerEnd), baseTimeout)
	}
}

// ackOtherSenders tells the nodes that sent duplicates of the multicast that it is complete here.
// They get no counts; only the parent does.
func (c *Caster) ackOtherSenders(e env.Env, s *multicastState) {
	for _, sender := range s.otherSenders {
		sender.ack(e, &wire.MulticastAck{Call: s.call, Done: true, Alone: s.sum.Alone})
	}
	s.otherSenders = nil
}

func (c *Caster) finalAck(s *multicastState) *wire.MulticastAck {
	return &wire.MulticastAck{
		Call: s.call, Done: true, Alone: s.sum.Alone,
		Reached: s.sum.Reached, Handled: s.sum.Handled, Failed: s.sum.Failed,
		Answers: s.replies.unmerged.answers, Sources: s.replies.unmerged.sources, Unanswered: s.replies.unanswered,
	}
}

func (s *multicastState) timer(what uint8) env.TimerKey {
	return env.TimerKey{Machine: env.Multicast, What: what, N: s.key}
}

// checkLease ends s before its deadline if its caller has gone, or if no parent has polled it since
// the last check.
func (c *Caster) checkLease(e env.Env, s *multicastState) {
	if s.appCall != 0 || (s.awaited && s.from != c.cfg.Self) {
		s.awaited = false
		e.SetTimer(s.timer(timerLease), baseTimeout)
		return
	}
	if !s.localDone {
		e.Deliver(&env.Abandoned{For: env.Multicast, Ticket: s.ticket})
	}
	s.deadline = e.Now()
	c.expire(e, s)
}
