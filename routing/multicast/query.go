package multicast

import (
	"fmt"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A query (wire.Multicast.Question) is a multicast whose replies are aggregated on the way back.
// Each node has its application merge the replies of its subtree, and sends the result to its
// parent. So each node receives only a few replies, however large the overlay is. If the
// application cannot merge, the node forwards the replies unmerged.

// replySet holds the replies to a query that one node has collected.
type replySet struct {
	unmerged   replies // not merged yet
	merging    replies // being merged by the application
	ticket     uint64  // identifies the application's running merge; 0 if there is none
	skipMerge  bool    // forward the replies without merging
	failed     string  // if not empty, the reason why all replies of this subtree were lost
	unanswered []*wire.Unanswered
}

// replies is a list of replies, each with the nodes that it came from.
type replies struct {
	answers [][]byte
	sources []*wire.Source
}

func (r *replies) add(answer []byte, source *wire.Source) {
	r.answers, r.sources = append(r.answers, answer), append(r.sources, source)
}

func sourceOf(prefix idspace.ID, digits int, nodes uint32) *wire.Source {
	return &wire.Source{Prefix: prefix[:], Digits: uint32(digits), Nodes: nodes}
}

// maxUnmergedBytes is the total size of replies above which merging starts without waiting for the
// remaining ones.
const maxUnmergedBytes = 2 * wire.MaxAnswerSize

// mergeReserve returns how long before its deadline a query stops waiting for replies, so that the
// replies received can still be merged. left is the time remaining.
func mergeReserve(left time.Duration) time.Duration { return min(left, baseTimeout) / 16 }

// addReplies adds replies to the query s, skipping empty ones. If s is not a query, a peer should
// not have sent replies. They are then ignored, because no application could merge them.
func (c *Caster) addReplies(e env.Env, s *multicastState, more replies) {
	if s.msg.Question == nil {
		return
	}
	for i, a := range more.answers {
		if len(a) > 0 {
			s.replies.unmerged.add(a, more.sources[i])
		}
	}
	if sizeOf(s.replies.unmerged.answers) > maxUnmergedBytes {
		c.merge(e, s)
	}
}

// repliesOf returns the replies in a, the final acknowledgement of the node for branch b. Their
// sources account for no more nodes than a does.
func (c *Caster) repliesOf(s *multicastState, b *branch, a *wire.MulticastAck) (all replies) {
	left := a.Handled
	for i, answer := range a.Answers {
		prefix, digits := c.subtreeOf(s, b)
		nodes := max(1, a.Handled/uint32(len(a.Answers))) // an estimate, if the node omits the sources
		if len(a.Sources) > 0 {
			prefix, digits, nodes = wire.ID(a.Sources[i].Prefix), int(a.Sources[i].Digits), a.Sources[i].Nodes
		} else if a.Reached == 1 {
			prefix, digits = b.to, c.Tables.Space.Digits()
		}
		nodes = min(nodes, left)
		left -= nodes
		all.add(answer, sourceOf(prefix, digits, nodes))
	}
	return all
}

func sizeOf(answers [][]byte) (bytes int) {
	for _, a := range answers {
		bytes += len(a)
	}
	return bytes
}

// merge asks the application to merge the collected replies, if that is needed. It reports whether
// nothing is left to merge.
func (c *Caster) merge(e env.Env, s *multicastState) (done bool) {
	a := &s.replies
	switch {
	case a.ticket != 0:
		return false
	case len(a.unmerged.answers) < 2 || a.skipMerge || a.failed != "":
		return true
	}
	a.ticket, a.merging, a.unmerged = c.newTicket(s), a.unmerged, replies{}
	e.Deliver(&env.Upcall{
		For: env.Multicast, Ticket: a.ticket, App: s.msg.Question.App, Deadline: s.deadline,
		Merge: a.merging.answers, Sources: a.merging.sources,
	})
	return false
}

// onMerged handles the result of the application's merge.
func (c *Caster) onMerged(e env.Env, s *multicastState, r *env.HandlerReply) {
	a := &s.replies
	switch {
	case r.Refused != wire.Refusal_REFUSAL_NONE:
		a.skipMerge = true
		a.unmerged = replies{append(a.merging.answers, a.unmerged.answers...), append(a.merging.sources, a.unmerged.sources...)}
	case r.Error != "":
		a.failed = r.Error
	default:
		c.addMerged(s, r)
	}
	a.ticket, a.merging = 0, replies{}
	c.finish(e, s)
}

// addMerged adds the result of a merge to the replies. The nodes whose replies the application has
// rejected count as unanswered.
func (c *Caster) addMerged(s *multicastState, r *env.HandlerReply) {
	var merged *wire.Source
	for i, from := range s.replies.merging.sources {
		prefix := wire.ID(from.Prefix)
		switch why, rejected := r.Rejected[i]; {
		case rejected:
			s.sum.Handled -= min(from.Nodes, s.sum.Handled)
			s.fail(prefix, int(from.Digits), why)
		case merged == nil:
			merged = from
		default:
			common := c.Tables.Space.CommonPrefix(prefix, wire.ID(merged.Prefix))
			merged = sourceOf(prefix, min(common, int(from.Digits), int(merged.Digits)), sum(merged.Nodes, from.Nodes))
		}
	}
	if merged != nil {
		s.replies.unmerged.add(r.Payload, merged)
	}
}

// failBranch counts the subtree of branch b as failed. A subtree is counted only once, even if it
// has several branches.
func (c *Caster) failBranch(s *multicastState, b *branch, why string) {
	if slices.ContainsFunc(s.branches, func(l *branch) bool { return l.failed && l.sameSubtree(b) }) {
		return
	}
	b.failed = true
	prefix, digits := c.subtreeOf(s, b)
	s.fail(prefix, digits, why)
}

// subtreeOf returns the prefix of the nodes for which branch b is responsible.
func (c *Caster) subtreeOf(s *multicastState, b *branch) (prefix idspace.ID, digits int) {
	switch b.kind {
	case slotBranch:
		return c.Tables.Space.WithDigit(c.cfg.Self, b.level, b.digit), b.level + 1
	case pinnedBranch, clientBranch:
		return b.to, c.Tables.Space.Digits()
	}
	return wire.ID(s.msg.Prefix), int(s.msg.Digits)
}

// fail counts one subtree as failed. For a query, it also lists the subtree as unanswered.
func (s *multicastState) fail(prefix idspace.ID, digits int, why string) {
	s.sum.Failed = sum(s.sum.Failed, 1)
	if s.msg.Question != nil {
		s.replies.addUnanswered(prefix, digits, why)
	}
}

func (a *replySet) addUnanswered(prefix idspace.ID, digits int, why string) {
	if len(a.unanswered) < wire.MaxUnanswered {
		a.unanswered = append(a.unanswered, &wire.Unanswered{Prefix: prefix[:], Digits: uint32(digits), Why: why})
	}
}

// finalizeReplies checks that the collected replies to a query can be sent to the parent. If they
// are too large or merging has failed, it discards them and reports this node's whole subtree as
// unanswered.
func (c *Caster) finalizeReplies(s *multicastState) {
	a := &s.replies
	if a.ticket != 0 {
		delete(c.tickets, a.ticket)
		a.failed = "the answers were not merged in time"
	}
	if n, size := len(a.unmerged.answers), sizeOf(a.unmerged.answers); s.from != c.cfg.Self && (n > wire.MaxAnswers || size > wire.MaxAnswerSize) {
		a.failed = fmt.Sprintf("%d unmerged replies of %d bytes exceed the limit", n, size)
	}
	if a.failed == "" {
		return
	}
	why := a.failed
	*a = replySet{}
	s.sum.Handled, s.sum.Failed = 0, 1
	switch {
	case !c.isTarget(s.msg):
		a.addUnanswered(wire.ID(s.msg.Prefix), int(s.msg.Digits), why)
	case s.msg.Pinned || s.sum.Alone:
		a.addUnanswered(c.cfg.Self, c.Tables.Space.Digits(), why)
	default:
		a.addUnanswered(c.cfg.Self, s.level, why)
	}
}
