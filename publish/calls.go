package publish

import (
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// endWith delivers an outcome that has nothing but a status.
func endWith(e env.Env, call env.Call, status env.Status) {
	e.Deliver(&env.Outcome{Call: call, Status: status})
}

// checkCall reports whether this node can accept a call for key. If not, it fails the call.
func (p *Publisher) checkCall(e env.Env, call env.Call, key pointers.Key) bool {
	switch {
	case p.departure.isLeavingOrGone():
		endWith(e, call, env.NotJoined)
	case !key.Valid():
		endWith(e, call, env.NoHandler)
	default:
		return true
	}
	return false
}

// checkMember reports whether this node is a member. If not, it fails the call.
func checkMember(e env.Env, router Router, call env.Call) bool {
	if !router.Active() {
		endWith(e, call, env.NotJoined)
	}
	return router.Active()
}

// refuseOverLimit fails a call that would exceed the limit on served objects.
func (p *Publisher) refuseOverLimit(e env.Env, call env.Call) {
	e.Deliver(&env.Outcome{Call: call, Status: env.Limit, Refused: []env.Refused{{By: p.cfg.Self, Limit: env.LimitServed}}})
}

// OnCancel abandons a call without delivering an outcome. As after a timeout, objects that could
// not be published are withdrawn.
func (p *Publisher) OnCancel(e env.Env, call env.Call) {
	p.runs.cancel(e, call)
	p.removals.cancel(call)
	p.publications.cancel(e, call)
}
