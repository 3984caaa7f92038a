package multicast

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// bystanderTimeout is how long a join waits for bystanders: the nodes that have an empty slot for
// the joiner, but lose no keys to it. Until they know it, their requests take one extra hop. On a
// slow link, the joiner needs many seconds to accept all their connections.
const bystanderTimeout = time.Second

// releaseJoiner reports an overdue insertion as complete if it waits only for bystanders. The
// multicast continues.
func (c *Caster) releaseJoiner(e env.Env, s *multicastState) {
	if !s.overdue || s.released || s.ended || !s.localDone || s.postponed || s.sum.Failed > 0 {
		return
	}
	delaysJoin := func(b *branch) bool { return s.waitsFor(b) && (s.relaysInsertion(b) || !c.hasOnlyBystanders(s, b)) }
	if slices.ContainsFunc(s.branches, delaysJoin) {
		return
	}
	s.released = true
	e.Post(&env.Inserted{Node: wire.ID(s.msg.Prefix), Insertion: s.msg.Insertion, Reached: int(s.sum.Reached)})
}

// hasOnlyBystanders reports whether this node is closer than all nodes of b to every key that the
// joiner of s takes over: their digit comes after this node's, counting up from the joiner's.
func (c *Caster) hasOnlyBystanders(s *multicastState, b *branch) bool {
	space, level, digit := c.Tables.Space, b.level, b.digit
	if b.kind == pinnedBranch {
		level = space.CommonPrefix(c.cfg.Self, b.to)
		digit = space.Digit(b.to, level)
	}
	joiner, mask := space.Digit(wire.ID(s.msg.Prefix), level), idspace.Digit(space.Radix()-1)
	return level == s.level && (digit-joiner)&mask > (space.Digit(c.cfg.Self, level)-joiner)&mask
}
