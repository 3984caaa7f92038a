package multicast

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// close ends a branch.
func (c *Caster) close(e env.Env, s *multicastState, b *branch) {
	if !b.to.IsZero() { // those that wait for somebody share a timer
		e.StopTimer(branchTimer(s, b))
	}
	b.state = done
}

// finish ends a multicast here when there is nothing left to wait for.
func (c *Caster) finish(e env.Env, s *multicastState) {
	if s.ended || !s.ownPartDone || s.unopened || slices.ContainsFunc(s.branches, s.waits) {
		return
	}
	if !slices.ContainsFunc(s.inherited, func(p *multicastState) bool { return !p.ended }) && c.merge(e, s) {
		c.end(e, s)
	}
}

// waits reports whether the end has to wait for b. An announcement counts the nodes that it has
// reached, so it waits for latecomers until they answer or are dead. An insertion waits only for
// latecomers that turn out to have it.
func (s *multicastState) waits(b *branch) bool {
	return b.state == received || b.state == asked && (!b.late || s.msg.Insertion == nil)
}

// expire ends a multicast at its deadline. What is still open has failed. Answers to a question are
// merged first.
func (c *Caster) expire(e env.Env, s *multicastState) {
	for _, b := range s.branches {
		if s.waits(b) {
			c.missing(s, b, "no answer in time")
		}
		c.close(e, s, b)
	}
	for _, p := range s.inherited {
		if !p.ended {
			s.fail(c.cfg.Self, p.level, "no answer in time")
		}
	}
	s.inherited = nil
	if s.unopened {
		s.sum.Failed++
		s.answers.failed = "this node has joined a moment ago, and there was no time to ask others"
	}
	if s.msg.Question != nil && e.Now() < s.deadline {
		if !s.ownPartDone {
			s.fail(c.cfg.Self, c.Tables.Space.Digits(), "no answer in time")
		}
		s.ownPartDone, s.unopened = true, false
		e.SetTimer(endTimer(s), s.deadline.Sub(e.Now()))
		c.finish(e, s)
		return
	}
	if !s.ownPartDone && s.msg.Insertion != nil {
		s.sum.Failed++
	}
	c.end(e, s)
}

// end reports the result to all that wait for it.
func (c *Caster) end(e env.Env, s *multicastState) {
	c.failDead(s)
	s.ended, s.branches = true, nil
	delete(c.tickets, s.ticket)
	e.StopTimer(endTimer(s))
	if s.msg.Question != nil {
		c.closeAnswers(s)
	}
	insertion := s.msg.Insertion != nil
	if insertion && c.isTarget(s.msg) {
		e.Post(&env.Unpinned{Node: wire.ID(s.msg.Prefix)})
	}
	switch {
	case s.into != nil:
		c.countPeer(s.from, -1)
		c.answerOthers(e, s)
		c.inherit(e, s)
		c.finish(e, s.into)
	case s.from != c.cfg.Self:
		c.sendSum(e, s)
	case insertion:
		e.Post(&env.Inserted{
			Node: wire.ID(s.msg.Prefix), Insertion: s.msg.Insertion, Reached: int(s.sum.Reached), Failed: int(s.sum.Failed),
		})
	case s.appCall != 0:
		e.Deliver(&env.Outcome{Call: s.appCall, Spread: env.Spread{
			Reached: int(s.sum.Reached), Handled: int(s.sum.Handled), Failed: int(s.sum.Failed),
		}, Answers: s.answers.open, Unanswered: s.answers.unanswered})
	}
	if s.from == c.cfg.Self {
		s.answers = answers{} // also if the caller has given up
	}
	s.msg = &wire.Multicast{} // what is remembered must not hold payloads
}

// sendSum sends the sums to the node from which the multicast came, and word of the end to the
// other senders.
func (c *Caster) sendSum(e env.Env, s *multicastState) {
	c.countPeer(s.from, -1)
	e.Send(s.from, c.answer(s))
	c.answerOthers(e, s)
	if len(s.answers.open) > 0 { // they are kept for as long as s.from may ask again
		e.SetTimer(endTimer(s), c.cfg.Life)
	}
}

// answerOthers answers the nodes that were not the first to send the message.
func (c *Caster) answerOthers(e env.Env, s *multicastState) {
	for _, id := range s.otherSenders {
		e.Send(id, &wire.MulticastAck{Call: s.call, Done: true, Alone: s.sum.Alone})
	}
	s.otherSenders = nil
}

func (c *Caster) answer(s *multicastState) *wire.MulticastAck {
	return &wire.MulticastAck{
		Call: s.call, Done: true, Alone: s.sum.Alone,
		Reached: s.sum.Reached, Handled: s.sum.Handled, Failed: s.sum.Failed,
		Answers: s.answers.open, Unanswered: s.answers.unanswered,
	}
}

func endTimer(s *multicastState) env.TimerKey {
	return env.TimerKey{Machine: env.Multicast, What: timerEnd, N: s.key}
}
