package publish

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/keyrange"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// A withdrawal is a call that withdraws objects of one application.
type withdrawal struct {
	call     env.Call
	app      string
	objects  []idspace.ID
	part     *batch.Part // of objects; nil for a single object, whose tombstone is routed
	deadline mono.Time
}

func (w withdrawal) key(guid idspace.ID) pointers.Key { return pointers.Key{GUID: guid, App: w.app} }

// A removal is a withdrawal that only takes objects out of their runs. It succeeds when all holders
// have confirmed that. Otherwise it falls back to tombstones, for which a quorum of roots is enough
// (docs/adr/0084-removals-without-tombstones.md).
type removal struct {
	withdrawal
	segments   []*pointers.Segment // pinned, until their holders have confirmed
	fallBackAt mono.Time
	canceled   bool // the caller has left
}

// A removal waits longer the more its tombstones would cost, but leaves them half of its time.
const (
	removalTimeout          = 500 * time.Millisecond
	removalTimeoutPerObject = 2 * time.Millisecond
)

// withdraw stops serving objects, and tells their holders.
func (p *Publisher) withdraw(e env.Env, w withdrawal) {
	needsTombstone := func(guid idspace.ID) bool { return !p.Served.Removable(w.key(guid)) }
	if p.Router.Active() && !slices.ContainsFunc(w.objects, needsTombstone) {
		r := beginRemoval(p.Served, w, e.Now())
		p.removals = append(p.removals, r)
		p.arm(e, timerRunCalls, r.fallBackAt)
		return
	}
	pub := &publication{app: w.app, objects: w.objects, withdrawn: true}
	p.stopServing(e, pub)
	p.sendTombstones(e, pub, w)
}

// sendTombstones begins pub, and has the caller of w wait for it.
func (p *Publisher) sendTombstones(e env.Env, pub *publication, w withdrawal) {
	if w.part == nil {
		pub.waiters = []*waiter{p.newWaiter(e, w.call, w.deadline)}
		p.beginSingle(e, w.key(w.objects[0]), pub)
		return
	}
	joined := p.checkMember(e, w.call)
	p.beginBatch(e, pub, w.part, w.deadline)
	if joined { // if not, the call has failed; the roots get the tombstones after a rejoin
		p.awaitBatch(e, pub, w.call, w.deadline)
	}
}

func beginRemoval(served *pointers.Served, w withdrawal, now mono.Time) *removal {
	timeout := removalTimeout + time.Duration(len(w.objects))*removalTimeoutPerObject
	r := &removal{withdrawal: w, fallBackAt: now.Add(min(timeout, w.deadline.Sub(now)/2))}
	for _, guid := range w.objects {
		m := served.SegmentsOf(w.key(guid))[0]
		if !slices.Contains(r.segments, m.Segment) {
			r.segments = append(r.segments, m.Segment)
			served.Pin(m.Segment)
		}
		served.RemoveFromSegment(m.Segment, m.Index)
	}
	return r
}

// evaluateRemovals ends the removals that are confirmed, or that need tombstones after all.
func (p *Publisher) evaluateRemovals(e env.Env) {
	all := p.removals
	p.removals = nil
	for _, r := range all {
		r.unpinConfirmed(p.Served)
		switch {
		case len(r.segments) == 0:
			_, superseded := r.split(p.Served)
			r.complete(e, superseded)
		case r.fallBackAt <= e.Now() || p.leaving != nil || slices.ContainsFunc(r.segments, pointers.NeedsTombstones):
			p.fallBack(e, r)
		default:
			p.removals = append(p.removals, r)
			p.arm(e, timerRunCalls, r.fallBackAt)
		}
	}
}

func (r *removal) unpinConfirmed(served *pointers.Served) {
	r.segments = slices.DeleteFunc(r.segments, func(seg *pointers.Segment) bool {
		confirmed := !pointers.NeedsTombstones(seg) && settled(seg) && !slices.ContainsFunc(seg.State.Run.Progress, isMoving)
		if confirmed {
			served.Unpin(seg)
		}
		return confirmed
	})
}

// isMoving reports whether keys have yet to reach their new holders, or to leave their old ones.
func isMoving(at pointers.Progress) bool { return inProgress(at) || at.Vacating != keyrange.None }

// split separates the objects of w that a later call has published again.
func (w withdrawal) split(served *pointers.Served) (withdrawn, superseded []idspace.ID) {
	for _, guid := range w.objects {
		if served.Has(w.key(guid)) {
			superseded = append(superseded, guid)
		} else {
			withdrawn = append(withdrawn, guid)
		}
	}
	return withdrawn, superseded
}

func (r *removal) complete(e env.Env, superseded []idspace.ID) {
	switch {
	case r.canceled:
	case r.part == nil && len(superseded) > 0:
		e.Deliver(&env.Outcome{Call: r.call, Status: env.Busy})
	default:
		e.Deliver(&env.Outcome{Call: r.call, Status: env.OK, Superseded: superseded})
	}
}

// fallBack sends tombstones for the objects of r that are still withdrawn.
func (p *Publisher) fallBack(e env.Env, r *removal) {
	for _, seg := range r.segments {
		p.Served.Unpin(seg)
	}
	withdrawn, superseded := r.split(p.Served)
	if len(withdrawn) == 0 {
		r.complete(e, superseded)
		return
	}
	if len(superseded) > 0 {
		r.objects, r.part = withdrawn, p.build(withdrawn)
	}
	pub := &publication{app: r.app, objects: withdrawn, withdrawn: true, superseded: superseded}
	if r.fallBackAt > e.Now() {
		p.awaitHolders(e, pub, r.segments)
	}
	switch {
	case !r.canceled:
		p.sendTombstones(e, pub, r.withdrawal)
	case r.part == nil:
		p.beginSingle(e, r.key(withdrawn[0]), pub)
	default:
		p.beginBatch(e, pub, r.part, r.deadline)
	}
}
