package publish

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/routing"
)

// This file is the algorithm of JSAC §III-B, to be read beside its figure. A server S publishes an
// object by routing a message toward the object's root R. Every node on the way stores a pointer
// from the object to S. An object has several roots, one for each salted key.
//
//	S ─────────────► A ─────────────► B ─────────────► R
//	object → S       object → S       object → S       object → S
//	▲                                                  │
//	└───────────────── acknowledgement ────────────────┘
//
//	1. publish      Publisher.OnPublish       S starts serving the object
//	2. route        publications.beginSingle  S sends a request toward each salted root
//	3. store        Publisher.OnHop           each hop stores a pointer, and R acknowledges
//	4. acknowledge  Publisher.OnReply         S counts the acknowledgements
//	5. refresh      republisher.onTimer       pointers are soft state, so S repeats step 2
//	6. unpublish    Publisher.OnUnpublish     S repeats step 2 with a tombstone
//
// In the paper, publishing is best effort. Acknowledgements, signatures and tombstones are this
// implementation's own. The lines marked "Addition" lead to other files, and can be skipped on a
// first reading.

// OnPublish starts serving an object and publishes it (step 1; JSAC §III-A: PublishObject). If the
// object's first publication fails, the object is withdrawn again. It stays served, however, if at
// least one root has acknowledged and the other roots may just be slow.
func (p *Publisher) OnPublish(e env.Env, m *env.PublishRequest) {
	key := pointers.Key{GUID: m.GUID, App: m.App}
	if !p.checkCall(e, m.Call, key) {
		return
	}
	if m.IfServed && !p.Served.Has(key) { // Addition: a trace must not undo a withdrawal.
		endWith(e, m.Call, env.OK)
		return
	}
	o := p.Served.Add(key)
	if o == nil {
		p.refuseOverLimit(e, m.Call)
		return
	}
	p.republisher.schedule(e, p.Served.SignAlone(o), p.republisher.firstPeriod(e)) // for step 5
	w := p.waiters.add(e, m.Call, m.Deadline)
	w.explain, w.traced = m.Explain, m.Traced
	p.publications.beginSingle(e, key, &publication{waiters: []*waiter{w}})
}

// beginSingle signs a new record for one object, and sends it toward each of the object's roots
// (step 2). The record is a pointer to this node or, for a withdrawal, a tombstone.
func (ps *publications) beginSingle(e env.Env, key pointers.Key, pub *publication) {
	ps.register(e, key, pub)
	for salt := range pub.roots {
		if ps.singles[key] != pub {
			break // a synchronous reply ended the publication
		}
		ps.requests.send(e, attempt{pub: pub, salt: salt})
	}
	if pub.withdrawn { // Addition: withdrawals while disconnected.
		ps.requests.keepTombstone(e, pub)
	}
}

// send routes the record toward one salted key. The node at which routing ends is the root of
// that key. The router calls OnHop at every node on the way, starting with this one.
func (rq *requests) send(e env.Env, a attempt) {
	call := env.Call(e.Rand().Uint64())
	a.tries++
	rq.awaitReply(e, call, a) // Addition: a request without a reply is sent again.
	key := rq.space.Salted(a.pub.objects[0], a.salt, rq.roots)
	rq.router.Route(e, &wire.Routed{
		Call: uint64(call), Key: key[:], BodyKind: wire.BodyKind_BODY_PUBLISH, Body: wire.Pack(rq.body(e, a.pub, a.salt).Brief()),
		DeadlineMs: uint32(max(a.pub.until.Sub(e.Now()), minRequestTimeout).Milliseconds()),
		Explain:    slices.ContainsFunc(a.pub.waiters, (*waiter).wantsTraces),
	})
}

// OnHop stores the pointer carried by a publish request, at every node from the server to the root
// (step 3; JSAC §III-B). The root also replies.
func (p *Publisher) OnHop(e env.Env, r *wire.Routed, at routing.At) routing.Verdict {
	result, err := p.holder.deposit(e, r, at)
	if err != nil {
		p.holder.refuseInvalid(e, r, at, "publish: bad record")
		return routing.Consumed
	}
	p.holder.noteHop(e, at, result)
	switch {
	case result.Kind == pointers.Older:
		// Addition: this node already stores a newer record. Reply with its sequence number, so that
		// the server does not assume that the older record was stored.
		p.holder.acknowledge(e, r, result.Pointer.Sequence())
	case !at.Root:
		return routing.Continue // on to the next hop, even if this hop's store is full
	case result.Pointer == nil: // Addition: limits.
		p.holder.answerUnstored(e, r, at, result)
	case p.holder.mustDelay(e, result.Pointer): // Addition: copies need a tombstone first.
		p.holder.delay(r, result.Pointer)
	default:
		p.holder.acknowledge(e, r, result.Pointer.Sequence())
	}
	return routing.Consumed
}

// deposit stores the pointer of a publish request at this node. Package placement puts it into the
// pointer store, and keeps it on the path when routes change.
func (h *holder) deposit(e env.Env, r *wire.Routed, at routing.At) (pointers.Result, error) {
	arrival, err := h.arrivalOf(r, at)
	if err != nil {
		return pointers.Result{}, err
	}
	return h.placement.Arrive(e, arrival)
}

// acknowledge replies to the server with the sequence number of the record that this node holds.
func (h *holder) acknowledge(e env.Env, r *wire.Routed, held pointers.Sequence) {
	h.router.Answer(e, r, wire.Pack(&wire.PublishReply{
		HeldGeneration: held.Generation, HeldCounter: held.Counter,
	}), wire.Refusal_REFUSAL_NONE)
}

// OnReply counts a root's acknowledgement or refusal of a publish request (step 4). The call
// succeeds once Config.Acks roots have acknowledged.
func (p *Publisher) OnReply(e env.Env, r *wire.Routed) {
	a, held, ok := p.requests.match(e, r)
	if !ok || !p.publications.needsReply(a) {
		return
	}
	if held.Above(a.pub.sequence) { // Addition: restarts with the clock set back.
		p.publications.republishAbove(e, a, held)
		return
	}
	a.pub.recordReply(e, a.salt, r)
	p.publications.count(a.pub, 0, !a.pub.roots[a.salt].refused)
	p.publications.evaluate(e, a.pub)
}

// onTimer publishes the objects that are due again (step 5), at most portionSize per call.
func (rp *republisher) onTimer(e env.Env) {
	if rp.departure.isLeaving() {
		return
	}
	delay := chunkInterval
	for range portionSize {
		b := rp.served.Next()
		if b == nil || e.Now().Before(b.RenewAt()) {
			break
		}
		if b.Record != nil { // Addition: b is a batch of many objects.
			if !rp.renew(e, b) && !rp.rebuild(e, b) {
				delay = windowFullDelay
			}
			break // a batch is expensive, so handle only one per call
		}
		if len(rp.publications.singles) >= rp.window { // Addition: flow control.
			delay = windowFullDelay
			break
		}
		rp.schedule(e, b, rp.nextPeriod(e))
		for o := range b.Objects() { // b has exactly one object
			rp.publications.beginSingle(e, o.Key(), new(publication))
		}
	}
	rp.warn(e)
	if b := rp.served.Next(); b != nil {
		rp.timers.arm(e, timerRepublish, max(b.RenewAt(), e.Now().Add(delay)))
	}
}

// OnUnpublish withdraws an object (step 6; JSAC §III-A: UnpublishObject). The node stops serving it
// immediately, and sends a tombstone along the paths of its pointers, unless removing it from its
// run is enough. The object may have been published before a restart.
func (p *Publisher) OnUnpublish(e env.Env, m *env.UnpublishRequest) {
	p.unpublish(e, withdrawal{call: m.Call, app: m.App, objects: []idspace.ID{m.GUID}, deadline: deadlineOrDefault(e, m.Deadline)})
}

// unpublish carries out w, which may also be for a batch.
func (p *Publisher) unpublish(e env.Env, w withdrawal) {
	if !p.checkCall(e, w.call, pointers.Key{App: w.app}) {
		return
	}
	if p.removals.tryBegin(e, w) { // Addition: an object in a run may need no tombstone.
		return
	}
	pub := &publication{app: w.app, objects: w.objects, withdrawn: true}
	p.publications.stopServing(e, pub)
	p.publications.sendTombstones(e, pub, w)
}
