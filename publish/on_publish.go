package publish

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// OnPublish starts serving an object and publishes it (JSAC §III-A: PublishObject). If the object's
// first publication fails, the object is withdrawn again. It stays served, however, if at least one
// root has acknowledged and the other roots may just be slow.
func (p *Publisher) OnPublish(e env.Env, m *env.PublishRequest) {
	key := pointers.Key{GUID: m.GUID, App: m.App}
	if !p.checkCall(e, m.Call, key) {
		return
	}
	o := p.Served.Add(key)
	if o == nil {
		p.refuseOverLimit(e, m.Call)
		return
	}
	p.schedule(e, p.Served.SignAlone(o), p.firstPeriod(e))
	w := p.newWaiter(e, m.Call, m.Deadline)
	w.explain, w.traced = m.Explain, m.Traced
	p.beginSingle(e, key, &publication{waiters: []*waiter{w}})
}

// OnUnpublish withdraws an object (JSAC §III-A: UnpublishObject). The node stops serving it
// immediately, and sends a tombstone along the paths of its pointers, unless removing it from its
// run is enough. The object may have been published before a restart.
func (p *Publisher) OnUnpublish(e env.Env, m *env.UnpublishRequest) {
	key := pointers.Key{GUID: m.GUID, App: m.App}
	if !p.checkCall(e, m.Call, key) {
		return
	}
	p.withdraw(e, withdrawal{call: m.Call, app: m.App, objects: []idspace.ID{m.GUID}, deadline: p.deadline(e, m.Deadline)})
}

// OnPublishBatch starts serving the objects of a batch and publishes them. The outcome lists the
// objects that too few roots acknowledged. Those objects stay served until the deadline, so that
// the caller can republish them individually.
func (p *Publisher) OnPublishBatch(e env.Env, m *env.PublishBatchRequest) {
	pub := &publication{app: m.App, objects: objectsOf(m.Part)}
	fresh := 0
	for _, guid := range pub.objects {
		if !p.Served.Has(pub.key(guid)) {
			fresh++
		}
	}
	if !p.checkCall(e, m.Call, pointers.Key{App: m.App}) || !p.checkMember(e, m.Call) {
		return
	}
	if m.Existing && fresh > 0 {
		e.Deliver(&env.Outcome{Call: m.Call, Status: env.Busy})
		return
	}
	if p.Served.Remaining() < fresh {
		p.refuseOverLimit(e, m.Call)
		return
	}
	in := p.firstPeriod(e)
	for _, guid := range pub.objects {
		p.Served.Add(pub.key(guid))
	}
	p.schedule(e, p.beginBatch(e, pub, m.Part, p.deadline(e, m.Deadline)), in)
	p.awaitBatch(e, pub, m.Call, m.Deadline)
}

// OnUnpublishBatch withdraws many objects, however they were published. The outcome lists the
// objects whose withdrawal too few roots acknowledged.
func (p *Publisher) OnUnpublishBatch(e env.Env, m *env.UnpublishBatchRequest) {
	if !p.checkCall(e, m.Call, pointers.Key{App: m.App}) {
		return
	}
	p.withdraw(e, withdrawal{call: m.Call, app: m.App, objects: objectsOf(m.Part), part: m.Part, deadline: p.deadline(e, m.Deadline)})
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

// checkCall reports whether this node can accept a call for key. If not, it fails the call.
func (p *Publisher) checkCall(e env.Env, call env.Call, key pointers.Key) bool {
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

// checkMember reports whether this node is a member. If not, it fails the call.
func (p *Publisher) checkMember(e env.Env, call env.Call) bool {
	if !p.Router.Active() {
		e.Deliver(&env.Outcome{Call: call, Status: env.NotJoined})
	}
	return p.Router.Active()
}

// refuseOverLimit fails a call that would exceed the limit on served objects.
func (p *Publisher) refuseOverLimit(e env.Env, call env.Call) {
	e.Deliver(&env.Outcome{Call: call, Status: env.Limit, Refused: []env.Refused{{By: p.cfg.Self, Limit: env.LimitServed}}})
}

// firstPeriod returns the delay before an object is first republished. It is shorter than later
// periods and widely randomized, to spread out objects that were published together.
func (p *Publisher) firstPeriod(e env.Env) time.Duration {
	return p.cfg.Period/2 + randomDuration(e, p.cfg.Period/2)
}

// randomDuration returns a uniformly random duration in [0, d].
func randomDuration(e env.Env, d time.Duration) time.Duration {
	return time.Duration(e.Rand().Int64N(int64(d) + 1))
}
