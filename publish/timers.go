package publish

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// The Publisher's timers. Each kind listed before timerKinds has a single timer, which is set with
// arm. The kinds after it have one timer per call or request.
const (
	timerRepublish     uint8 = iota // an object is due for republishing
	timerLeaveChunk                 // withdraw the next chunk of objects during a graceful leave
	timerLeaveDeadline              // stop waiting for the roots during a graceful leave
	timerBatches                    // evaluate the batches in flight
	timerAudit                      // a placement audit is due
	timerSample                     // audit the next randomly sampled objects of a batch
	timerRunCalls                   // evaluate the calls that wait for runs
	timerRenewRuns                  // the header of a run is due
	timerKinds

	timerDeadline // the deadline of call N has passed
	timerRetry    // request N has timed out
)

// timers sets the timers that the parts share.
type timers struct {
	armed [timerKinds]mono.Time // due time of each timer; 0 if not set
}

// arm sets a timer, unless it is already set to fire no later than at.
func (ts *timers) arm(e env.Env, what uint8, at mono.Time) {
	now := e.Now()
	at = max(at, now)
	if set := ts.armed[what]; set != 0 && set <= at {
		return
	}
	ts.armed[what] = at
	e.SetTimer(env.TimerKey{Machine: env.Publish, What: what}, at.Sub(now))
}

func (ts *timers) disarm(e env.Env, what uint8) {
	ts.armed[what] = 0
	e.StopTimer(env.TimerKey{Machine: env.Publish, What: what})
}

func (ts *timers) fired(what uint8) {
	if what < timerKinds {
		ts.armed[what] = 0
	}
}

// deadlineOrDefault returns the deadline that a caller has asked for, or the default for zero.
func deadlineOrDefault(e env.Env, asked mono.Time) mono.Time {
	if asked == 0 {
		return e.Now().Add(giveUpTime)
	}
	return asked
}

// randomDuration returns a uniformly random duration in [0, d].
func randomDuration(e env.Env, d time.Duration) time.Duration {
	return time.Duration(e.Rand().Int64N(int64(d) + 1))
}
