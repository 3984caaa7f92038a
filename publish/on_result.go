package publish

import (
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// OnLost handles a request that could not be sent. The request is retried on timeout, unless this
// node is not a member, in which case the publication fails.
func (p *Publisher) OnLost(e env.Env, r *wire.Routed, why wire.Refusal) {
	a, ok := p.requests.attempts[env.Call(r.Call)]
	if !ok || why != wire.Refusal_REFUSAL_NOT_JOINED {
		return
	}
	p.requests.endAttempt(e, env.Call(r.Call))
	p.publications.failUnsent(e, a.pub)
}

// OnSettled is called when every node that stored a copy of a withdrawn pointer has received the
// tombstone. It sends the acknowledgements that this root has delayed for that pointer. If this
// node itself withdrew the object, the withdrawal may now be complete.
func (p *Publisher) OnSettled(e env.Env, m *env.Settled) {
	key := pointers.Key{GUID: m.GUID, App: m.App}
	p.holder.release(e, key, m.Server)
	if m.Server == p.cfg.Self {
		p.publications.settle(e, key)
	}
}

// OnAudited handles the result of a placement audit, which checks that the nodes closest to an
// object's keys hold this node's pointer. If enough nodes near a key hold it, that key's root
// counts as having acknowledged. The audit is repeated later if a pointer was missing (package
// placement stores it in the meantime), or if no node responded for some key.
func (p *Publisher) OnAudited(e env.Env, m *env.Audited) {
	if foundMissing(m) {
		p.samples.takeMore()
	}
	if m.Sample {
		p.samples.onResult(e, m)
		return
	}
	key := pointers.Key{GUID: m.GUID, App: m.App}
	if pub := p.publications.singles[key]; pub != nil && !pub.withdrawn {
		p.publications.countAudited(e, pub, m)
	}
	p.audits.repeatIfNeeded(e, m, p.publications.singles[key])
}
