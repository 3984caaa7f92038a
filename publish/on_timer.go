package publish

import (
	"fmt"

	"github.com/tapestry-dolr/tapestry/protocol/env"
)

// OnTimer handles the expiry of one of the Publisher's timers.
func (p *Publisher) OnTimer(e env.Env, k env.TimerKey) {
	p.timers.fired(k.What)
	switch k.What {
	case timerRetry:
		p.publications.onRetry(e, env.Call(k.N))
	case timerRepublish:
		p.republisher.onTimer(e)
	case timerLeaveChunk:
		p.withdrawNextChunk(e)
	case timerLeaveDeadline:
		p.departure.finish(e)
	case timerBatches:
		p.publications.onBatches(e)
	case timerRunCalls:
		p.onRunCalls(e)
	case timerRenewRuns:
		p.runs.renew(e)
	case timerAudit:
		p.audits.onTimer(e)
	case timerSample:
		p.samples.onTimer(e)
	case timerDeadline:
		p.publications.onDeadline(e, env.Call(k.N))
	default:
		panic(fmt.Sprintf("publish: unknown timer %d", k.What))
	}
}
