package placement

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// timers sets the timers that the parts share.
//
// Invariant: a timer that is set fires at the earliest time for which it was armed.
type timers struct {
	store *pointers.Store

	armed [timerKinds]mono.Time // due time of each timer; 0 if not set
}

// Timers of the Placer.
const (
	timerToken    uint8 = iota // reveal this node's next lease token
	timerHolders               // send due digests, retry confirmation requests
	timerSweep                 // process the next chunk of a sweep or hand-over
	timerExpire                // remove expired pointers
	timerRemovals              // remove pointers from former holders
	timerCheck                 // check once per lease period for changed next hops
	timerBatches               // place the next chunk of an own batch
	timerAcks                  // time out acknowledgements
	timerRuns                  // reconcile the runs that are due
	timerPlans                 // recompute the plans for runs
	timerKinds
)

// chunkDelay is the delay between two chunks of a sweep, hand-over or expiry.
const chunkDelay = 10 * time.Millisecond

// forever is a time that is never reached. It is the deadline of this node's own pointers.
const forever = mono.Time(1 << 62)

// arm sets a timer to fire at the given time, unless it is already set to fire earlier.
func (ts *timers) arm(e env.Env, what uint8, at mono.Time) {
	at = max(at, e.Now())
	if set := ts.armed[what]; set != 0 && set <= at {
		return
	}
	ts.armed[what] = at
	e.SetTimer(env.TimerKey{Machine: env.Placement, What: what}, at.Sub(e.Now()))
}

func (ts *timers) fired(what uint8) { ts.armed[what] = 0 }

// armCheck schedules the next onCheck if the store holds any pointers.
func (ts *timers) armCheck(e env.Env) {
	if ts.store.Len()+ts.store.NumRuns() > 0 {
		ts.arm(e, timerCheck, e.Now().Add(lease.Period))
	}
}

// armExpiry schedules onExpire for the next expiry in the store, but at least wait from now.
func (ts *timers) armExpiry(e env.Env, wait time.Duration) {
	if at, ok := ts.store.NextExpiry(); ok && at < forever {
		ts.arm(e, timerExpire, max(at, e.Now().Add(wait)))
	}
}
