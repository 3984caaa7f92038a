package publish

import (
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// departure tracks whether this node is leaving or has left.
type departure struct {
	served *pointers.Served

	timers *timers

	leaving *leaveState // nil unless a graceful leave is in progress
	// left is true from the end of a graceful leave, which withdraws all objects, until this node
	// rejoins. It cannot be derived from surrogate.Phase, because a node that leaves only briefly
	// keeps its objects published.
	left bool
}

// leaveState tracks the withdrawal of all served objects during a graceful leave.
type leaveState struct {
	keys []pointers.Key // objects still to withdraw, sorted by application
	open int            // withdrawals that not all roots have acknowledged
}

func (d *departure) isLeaving() bool { return d.leaving != nil }

func (d *departure) isLeavingOrGone() bool { return d.leaving != nil || d.left }

// countWithdrawn records that the withdrawal pub has ended, because all roots acknowledged it or it
// was abandoned. The graceful leave finishes with the last of its withdrawals. countWithdrawn does
// nothing if pub is not part of a graceful leave.
func (d *departure) countWithdrawn(e env.Env, pub *publication) {
	f := pub.leave
	if f == nil || f != d.leaving {
		return
	}
	f.open--
	if f.open == 0 && len(f.keys) == 0 {
		d.finish(e)
	}
}

// finish ends a graceful leave and posts env.Withdrawn. Objects that could not be withdrawn in
// time are no longer served.
func (d *departure) finish(e env.Env) {
	if d.leaving == nil {
		return
	}
	for _, key := range d.leaving.keys {
		d.served.Remove(key)
	}
	d.leaving, d.left = nil, true
	d.timers.disarm(e, timerLeaveDeadline)
	d.timers.disarm(e, timerLeaveChunk)
	e.Post(&env.Withdrawn{})
}
