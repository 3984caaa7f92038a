package publish

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// OnPublish begins to serve an object (JSAC §III-A: PublishObject). If the first publication fails
// it is served no longer, unless one root has it and the others may only be late.
func (p *Publisher) OnPublish(e env.Env, m *env.PublishRequest) {
	key := pointers.Key{GUID: m.GUID, App: m.App}
	if !p.accepts(e, m.Call, key) {
		return
	}
	o := p.Served.Add(key)
	if o == nil {
		p.refuse(e, m.Call)
		return
	}
	p.schedule(e, p.Served.SignAlone(o), p.firstPeriod(e))
	w := p.newWaiter(e, m.Call, m.Deadline)
	w.explain, w.traced = m.Explain, m.Traced
	p.beginSingle(e, key, &publication{waiters: []*waiter{w}})
}

// OnUnpublish takes an object back (JSAC §III-A: UnpublishObject): it is served no longer from now
// on, and a tombstone takes the paths of its pointers. It may have been published before a restart.
func (p *Publisher) OnUnpublish(e env.Env, m *env.UnpublishRequest) {
	key := pointers.Key{GUID: m.GUID, App: m.App}
	if !p.accepts(e, m.Call, key) {
		return
	}
	p.Served.Remove(key)
	w := p.newWaiter(e, m.Call, m.Deadline)
	p.beginSingle(e, key, &publication{withdrawn: true, waiters: []*waiter{w}})
}

// OnPublishBatch begins to serve the objects of a batch. The outcome lists those that too few roots
// have: they are served on until the deadline, and the caller publishes them again one by one.
func (p *Publisher) OnPublishBatch(e env.Env, m *env.PublishBatchRequest) {
	pub := &publication{app: m.App, objects: objectsOf(m.Part)}
	fresh := 0
	for _, guid := range pub.objects {
		if !p.Served.Has(pub.key(guid)) {
			fresh++
		}
	}
	switch {
	case !p.accepts(e, m.Call, pointers.Key{App: m.App}), !p.member(e, m.Call):
		return
	case p.Served.Room() < fresh:
		p.refuse(e, m.Call)
		return
	}
	in := p.firstPeriod(e)
	for _, guid := range pub.objects {
		p.Served.Add(pub.key(guid))
	}
	p.schedule(e, p.beginBatch(e, pub, m.Part, p.deadline(e, m.Deadline)), in)
	p.awaitBatch(e, pub, m.Call, m.Deadline)
}

// OnUnpublishBatch takes many objects back, whatever they were published with. The outcome lists
// those that too few roots are known to have forgotten.
func (p *Publisher) OnUnpublishBatch(e env.Env, m *env.UnpublishBatchRequest) {
	if !p.accepts(e, m.Call, pointers.Key{App: m.App}) {
		return
	}
	pub := &publication{app: m.App, objects: objectsOf(m.Part), withdrawn: true}
	for _, guid := range pub.objects {
		p.Served.Remove(pub.key(guid))
	}
	joined := p.member(e, m.Call)
	p.beginBatch(e, pub, m.Part, p.deadline(e, m.Deadline))
	if joined { // otherwise the caller has its answer, and the roots hear of it when this node is back
		p.awaitBatch(e, pub, m.Call, m.Deadline)
	}
}

func objectsOf(part *batch.Part) (guids []idspace.ID) {
	for leaf := range part.Leaves() {
		if leaf.Salt > 0 {
			break
		}
		guids = append(guids, leaf.GUID)
	}
	return guids
}

// accepts reports whether this node can serve what a call asks for; if not the call is answered.
func (p *Publisher) accepts(e env.Env, call env.Call, key pointers.Key) bool {
	switch {
	case p.left || p.leaving != nil:
		e.Deliver(&env.Outcome{Call: call, Status: env.NotJoined})
	case !key.Valid():
		e.Deliver(&env.Outcome{Call: call, Status: env.NoHandler})
	default:
		return true
	}
	return false
}

// member reports whether this node is one; if not a call that needs that is answered.
func (p *Publisher) member(e env.Env, call env.Call) bool {
	if !p.Router.Active() {
		e.Deliver(&env.Outcome{Call: call, Status: env.NotJoined})
	}
	return p.Router.Active()
}

// refuse answers a call that would have this node serve more objects than it may.
func (p *Publisher) refuse(e env.Env, call env.Call) {
	e.Deliver(&env.Outcome{Call: call, Status: env.Limit, Refused: []env.Refused{{By: p.cfg.Self, Limit: env.LimitServed}}})
}

// firstPeriod is the time until an object is published for the second time. It is shorter than
// later ones, and random, so that objects that were published together do not stay together.
func (p *Publisher) firstPeriod(e env.Env) time.Duration {
	return p.cfg.Period/2 + p.random(e, p.cfg.Period/2)
}

// random draws a duration from 0 to d.
func (p *Publisher) random(e env.Env, d time.Duration) time.Duration {
	return time.Duration(e.Rand().Int64N(int64(d) + 1))
}
