package publish

import (
	"fmt"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/mono"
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

// OnTimer handles the expiry of one of the Publisher's timers.
func (p *Publisher) OnTimer(e env.Env, k env.TimerKey) {
	if k.What < timerKinds {
		p.armed[k.What] = 0
	}
	switch k.What {
	case timerRetry:
		p.onRetry(e, env.Call(k.N))
	case timerRepublish:
		p.onRepublish(e)
	case timerLeaveChunk:
		p.withdrawNextChunk(e)
	case timerLeaveDeadline:
		p.finishLeave(e)
	case timerBatches:
		p.onBatches(e)
	case timerRunCalls:
		p.onRunCalls(e)
	case timerRenewRuns:
		p.RenewRuns(e)
	case timerAudit:
		p.onAuditTimer(e)
	case timerSample:
		p.onSample(e)
	case timerDeadline:
		p.onDeadline(e, env.Call(k.N))
	default:
		panic(fmt.Sprintf("publish: unknown timer %d", k.What))
	}
}

// arm sets a timer, unless it is already set to fire no later than at.
func (p *Publisher) arm(e env.Env, what uint8, at mono.Time) {
	now := e.Now()
	at = max(at, now)
	if set := p.armed[what]; set != 0 && set <= at {
		return
	}
	p.armed[what] = at
	e.SetTimer(env.TimerKey{Machine: env.Publish, What: what}, at.Sub(now))
}

func (p *Publisher) disarm(e env.Env, what uint8) {
	p.armed[what] = 0
	e.StopTimer(env.TimerKey{Machine: env.Publish, What: what})
}
