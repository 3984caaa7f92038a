package multicast

import (
	"fmt"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// The replies to a question come back. Each node has its application merge those of its part of
// the tree, and sends on what that makes of them: so a node gets a few answers, however many nodes
// there are. A node whose application cannot merge them sends them on as they are.

// answers is what has come back of a question at one node.
type answers struct {
	open       [][]byte // to be merged into one
	merging    [][]byte // in the hands of the application
	ticket     uint64   // under which it has them; 0 if it has none
	asTheyAre  bool     // they are not merged here
	failed     string   // why all answers of this node's part are lost; "" if they are not
	unanswered []*wire.Unanswered
}

// maxOpen is how many bytes of answers wait until all have come. More are merged at once.
const maxOpen = 2 * wire.MaxAnswerSize

// mergeShare is the share of a question's time that is kept for merging: when the rest is over, no
// more answers are waited for.
func mergeShare(left time.Duration) time.Duration { return left / 16 }

// addAnswers takes answers to a question. An empty one says nothing. A peer may also send some to
// another multicast, which nobody can merge.
func (c *Caster) addAnswers(e env.Env, s *multicastState, more ...[]byte) {
	if s.msg.Question == nil {
		return
	}
	for _, a := range more {
		if len(a) > 0 {
			s.answers.open = append(s.answers.open, a)
		}
	}
	if sizeOf(s.answers.open) > maxOpen {
		c.merge(e, s)
	}
}

func sizeOf(answers [][]byte) (bytes int) {
	for _, a := range answers {
		bytes += len(a)
	}
	return bytes
}

// merge has the application merge the answers. It reports whether there is nothing left to merge.
func (c *Caster) merge(e env.Env, s *multicastState) (done bool) {
	a := &s.answers
	switch {
	case a.ticket != 0:
		return false
	case len(a.open) < 2 || a.asTheyAre || a.failed != "":
		return true
	}
	a.ticket, a.merging, a.open = c.newTicket(s), a.open, nil
	e.Deliver(&env.Upcall{For: env.Multicast, Ticket: a.ticket, App: s.msg.Question.App, Merge: a.merging, Deadline: s.deadline})
	return false
}

// onMerged takes back what the application has made of the answers.
func (c *Caster) onMerged(e env.Env, s *multicastState, r *env.HandlerReply) {
	a := &s.answers
	switch {
	case r.Refused != wire.Refusal_REFUSAL_NONE:
		a.asTheyAre, a.open = true, append(a.merging, a.open...)
	case r.Error != "":
		a.failed = r.Error
	default:
		a.open = append(a.open, r.Payload)
	}
	a.ticket, a.merging = 0, nil
	c.finish(e, s)
}

// missing notes that no answer comes from the part of the tree that a branch is for.
func (c *Caster) missing(s *multicastState, b *branch, why string) {
	if slices.ContainsFunc(s.branches, func(l *branch) bool { return l.failed && l.samePart(b) }) {
		return
	}
	b.failed = true
	to, digits := wire.ID(s.msg.Prefix), int(s.msg.Digits)
	switch b.kind {
	case slot:
		to, digits = c.Tables.Space.WithDigit(c.cfg.Self, b.level, b.digit), b.level+1
	case pinned:
		to, digits = b.to, c.Tables.Space.Digits()
	}
	s.fail(to, digits, why)
}

// fail counts a part as failed, and names it if it has not answered a question.
func (s *multicastState) fail(prefix idspace.ID, digits int, why string) {
	s.sum.Failed = sum(s.sum.Failed, 1)
	if s.msg.Question != nil {
		s.answers.lacks(prefix, digits, why)
	}
}

func (a *answers) lacks(prefix idspace.ID, digits int, why string) {
	if len(a.unanswered) < wire.MaxUnanswered {
		a.unanswered = append(a.unanswered, &wire.Unanswered{Prefix: prefix[:], Digits: uint32(digits), Why: why})
	}
}

// closeAnswers decides what goes back of a question. If the answers cannot go back, this node's
// part has not answered.
func (c *Caster) closeAnswers(s *multicastState) {
	a := &s.answers
	if a.ticket != 0 {
		delete(c.tickets, a.ticket)
		a.failed = "the answers were not merged in time"
	}
	if n, size := len(a.open), sizeOf(a.open); s.from != c.cfg.Self && (n > wire.MaxAnswers || size > wire.MaxAnswerSize) {
		a.failed = fmt.Sprintf("%d answers of %d bytes, which nobody merges", n, size)
	}
	if a.failed == "" {
		return
	}
	why := a.failed
	*a = answers{}
	s.sum.Handled, s.sum.Failed = 0, 1
	switch {
	case !c.isTarget(s.msg):
		a.lacks(wire.ID(s.msg.Prefix), int(s.msg.Digits), why)
	case s.msg.Pinned || s.sum.Alone:
		a.lacks(c.cfg.Self, c.Tables.Space.Digits(), why)
	default:
		a.lacks(c.cfg.Self, s.level, why)
	}
}
