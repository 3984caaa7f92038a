package publish

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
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

// stopServing removes the objects of a withdrawal from the served set. If any were in runs, the
// withdrawal also waits for their holders, which its tombstones need not pass.
func (ps *publications) stopServing(e env.Env, pub *publication) {
	var segments []*pointers.Segment
	for _, guid := range pub.objects {
		for _, m := range ps.served.SegmentsOf(pub.key(guid)) {
			if !slices.Contains(segments, m.Segment) {
				segments = append(segments, m.Segment)
			}
		}
		ps.served.Remove(pub.key(guid))
	}
	if len(segments) > 0 {
		ps.awaitHolders(e, pub, segments)
	}
}

// awaitHolders keeps pub from completing while the segments settle.
func (ps *publications) awaitHolders(e env.Env, pub *publication, segments []*pointers.Segment) {
	pub.awaitsRuns = true
	ps.runWaits.add(e, segments, deadlineOrDefault(e, 0), func(e env.Env) {
		pub.awaitsRuns = false
		ps.evaluate(e, pub)
	})
}

// sendTombstones begins pub, and has the caller of w wait for it.
func (ps *publications) sendTombstones(e env.Env, pub *publication, w withdrawal) {
	if w.part == nil {
		pub.waiters = []*waiter{ps.waiters.add(e, w.call, w.deadline)}
		ps.beginSingle(e, w.key(w.objects[0]), pub)
		return
	}
	joined := checkMember(e, ps.router, w.call)
	ps.beginBatch(e, pub, w.part, w.deadline)
	if joined { // if not, the call has failed; the roots get the tombstones after a rejoin
		ps.waiters.awaitBatch(e, pub, w.call, w.deadline)
	}
}
