package publish

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/keyrange"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// removals holds the removals that await their confirmation.
type removals struct {
	router Router
	served *pointers.Served

	timers       *timers
	departure    *departure
	publications *publications

	pending []*removal
}

// A removal is a withdrawal that only takes objects out of their runs. It succeeds when all holders
// have confirmed that. Otherwise it falls back to tombstones, for which a quorum of roots is enough
// (docs/design/pointers.md#removals).
//
// Receipts confirm only the newest version of an offer. Overlapping calls that change one run
// faster than a round trip therefore time out into tombstones.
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

// tryBegin begins w as a removal, and reports whether that was possible. If not, w needs
// tombstones.
func (rm *removals) tryBegin(e env.Env, w withdrawal) bool {
	needsTombstone := func(guid idspace.ID) bool {
		return !rm.served.Removable(w.key(guid)) || rm.publications.hasLivePointer(w.key(guid))
	}
	if !rm.router.Active() || slices.ContainsFunc(w.objects, needsTombstone) {
		return false
	}
	r := beginRemoval(rm.served, w, e.Now())
	rm.pending = append(rm.pending, r)
	rm.timers.arm(e, timerRunCalls, r.fallBackAt)
	return true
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

// evaluate ends the removals that are confirmed, or that need tombstones after all.
func (rm *removals) evaluate(e env.Env) {
	all := rm.pending
	rm.pending = nil
	for _, r := range all {
		r.unpinConfirmed(rm.served)
		switch {
		case len(r.segments) == 0:
			_, superseded := r.split(rm.served)
			r.complete(e, superseded)
		case r.fallBackAt <= e.Now() || rm.departure.isLeaving() || slices.ContainsFunc(r.segments, pointers.NeedsTombstones):
			rm.fallBack(e, r)
		default:
			rm.pending = append(rm.pending, r)
			rm.timers.arm(e, timerRunCalls, r.fallBackAt)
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

func (r *removal) complete(e env.Env, superseded []idspace.ID) {
	switch {
	case r.canceled:
	case r.part == nil && len(superseded) > 0:
		endWith(e, r.call, env.Busy)
	default:
		e.Deliver(&env.Outcome{Call: r.call, Status: env.OK, Superseded: superseded})
	}
}

// fallBack sends tombstones for the objects of r that are still withdrawn.
func (rm *removals) fallBack(e env.Env, r *removal) {
	for _, seg := range r.segments {
		rm.served.Unpin(seg)
	}
	withdrawn, superseded := r.split(rm.served)
	if len(withdrawn) == 0 {
		r.complete(e, superseded)
		return
	}
	if len(superseded) > 0 {
		r.objects, r.part = withdrawn, rm.publications.build(withdrawn)
	}
	pub := &publication{app: r.app, objects: withdrawn, withdrawn: true, superseded: superseded}
	if r.fallBackAt > e.Now() {
		rm.publications.awaitHolders(e, pub, r.segments)
	}
	switch {
	case !r.canceled:
		rm.publications.sendTombstones(e, pub, r.withdrawal)
	case r.part == nil:
		rm.publications.beginSingle(e, r.key(withdrawn[0]), pub)
	default:
		rm.publications.beginBatch(e, pub, r.part, r.deadline)
	}
}

// cancel abandons call, if it waits for a removal. The removal continues.
func (rm *removals) cancel(call env.Call) {
	if i := slices.IndexFunc(rm.pending, func(r *removal) bool { return r.call == call }); i >= 0 {
		rm.pending[i].canceled = true
	}
}
