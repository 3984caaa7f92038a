package publish

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/catalog"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// A large batch is published as a run (docs/protocol/runs.md). Package placement keeps offering it,
// and reports which key ranges have not reached their roots. Nothing is tracked per object.

// RunPlacement is the part of package placement that places this node's runs.
type RunPlacement interface {
	ServeRun(e env.Env, seg *pointers.Segment, signed *wire.SignedRecord, rec *wire.BatchRecord)
	Forget(e env.Env, keys []pointers.Key)
}

// runs signs, renews and withdraws this node's runs, and holds the calls that publish them.
type runs struct {
	self      idspace.ID
	space     idspace.Space
	roots     int
	acks      int
	store     *pointers.Store
	served    *pointers.Served
	placement RunPlacement

	timers       *timers
	signer       *signer
	samples      *samples
	publications *publications
	republisher  *republisher

	calls []*runCall
}

// onlyServed returns c without the objects that are no longer served.
func (rs *runs) onlyServed(c catalog.Contents) catalog.Contents {
	removed := slices.Clone(c.Removed)
	for i, guid := range c.All() {
		if !rs.served.Has(pointers.Key{GUID: guid, App: c.App}) {
			removed = removed.With(i)
		}
	}
	return catalog.Contents{List: c.List, Removed: removed}
}

// add serves and signs a run. It returns nil if this node would serve too many objects.
func (rs *runs) add(e env.Env, c catalog.Contents) *pointers.Segment {
	seg := rs.served.AddSegment(c)
	if seg == nil {
		return nil
	}
	for _, guid := range c.All() {
		rs.publications.supersedeWithdrawal(e, pointers.Key{GUID: guid, App: c.App})
	}
	return rs.sign(e, seg)
}

// sign signs a header for seg. A renewal keeps the sequence of the objects. Holders identify a
// run by its objects, so if another segment has the same list, that one takes over and is returned.
func (rs *runs) sign(e env.Env, seg *pointers.Segment) *pointers.Segment {
	rec := rs.signer.runRecord(seg, false)
	r := rs.store.RunTable.Find(rs.store.ServerAt(rs.self), rec)
	if r != nil && r.Own != seg && rs.serves(r.Own) {
		rs.served.Absorb(r.Own, seg)
		seg = r.Own
		seg.State.Outranked = true
	}
	state := &seg.State
	if state.Run == nil || state.Outranked {
		state.Sequence, state.Outranked = rs.signer.last, false
		state.RenewAt = e.Now().Add(rs.republisher.firstPeriod(e))
	} else {
		rec.SinceGeneration, rec.SinceCounter = state.Sequence.Generation, state.Sequence.Counter
		state.RenewAt = e.Now().Add(rs.republisher.nextPeriod(e))
	}
	rs.placement.ServeRun(e, seg, rs.signer.sign(e, rec), rec)
	rs.timers.arm(e, timerRenewRuns, state.RenewAt)
	return seg
}

func (rs *runs) serves(seg *pointers.Segment) bool { return rs.served.Segment(seg.ID) == seg }

// maxRunRenewals is the number of runs that are signed in one step.
const maxRunRenewals = 64

// renew implements Publisher.RenewRuns.
func (rs *runs) renew(e env.Env) {
	signed := 0
	for _, seg := range rs.served.Segments() {
		if seg.State.RenewAt > e.Now() || signed == maxRunRenewals {
			rs.timers.arm(e, timerRenewRuns, max(seg.State.RenewAt, e.Now().Add(time.Millisecond)))
			continue
		}
		rs.samples.addRun(e, rs.sign(e, seg))
		signed++
	}
}

// outrank has seg signed again, under a new sequence.
func (rs *runs) outrank(e env.Env, seg *pointers.Segment) {
	if seg.State.Run != nil {
		seg.State.Outranked, seg.State.RenewAt = true, 0
		rs.timers.arm(e, timerRenewRuns, e.Now())
	}
}

// settle removes the objects that have failed from a new run, and moves the others out of their
// previous places.
func (rs *runs) settle(e env.Env, seg *pointers.Segment, failed []int) {
	var strays []idspace.ID
	for _, i := range failed {
		rs.served.RemoveFromSegment(seg, i)
		// At a node that lacks runs, the failed pointer has replaced the earlier one.
		key := pointers.Key{GUID: seg.GUID(i), App: seg.App}
		for _, earlier := range rs.served.SegmentsOf(key) {
			rs.outrank(e, earlier.Segment)
			rs.served.ExpectStrays(earlier.Segment, e.Now())
		}
		switch o := rs.served.Find(key); {
		case o == nil || !o.Signed():
		case survivesFailure(rs.served, o, env.TimedOut) || rs.publications.isRunning(o):
			o.Batch().Outranked = true
			rs.republisher.schedule(e, o.Batch(), 0)
		default: // Its own publish has failed too.
			rs.served.Remove(key)
		}
		// A pointer that has replaced an earlier record, even a tombstone, is on that record's paths,
		// and so outlasts the offers.
		mayBeStray := rs.publications.hasLivePointer(key) || (pointers.NeedsTombstones(seg) && rs.store.Find(key, rs.self) != nil)
		if mayBeStray && !rs.served.Has(key) {
			strays = append(strays, key.GUID)
		}
	}
	rs.publications.withdrawFailed(e, seg.App, strays)
	if !seg.State.Dropped {
		places := rs.served.Len()
		rs.placement.Forget(e, rs.served.MarkSegmentPlaced(seg))
		if rs.served.Len() < places {
			rs.served.ExpectStrays(seg, e.Now())
		}
		rs.samples.addRun(e, seg)
	}
}

// withdraw withdraws and returns the runs of the applications that are not kept. The calls that
// publish them fail with the status why.
func (rs *runs) withdraw(e env.Env, keep func(app string) bool, why env.Status) []*pointers.Segment {
	segments := rs.served.ReleaseSegments(keep)
	for _, seg := range segments {
		if seg.State.Run != nil {
			rec := rs.signer.runRecord(seg, true)
			rs.placement.ServeRun(e, seg, rs.signer.sign(e, rec), rec)
		}
	}
	rs.calls = slices.DeleteFunc(rs.calls, func(c *runCall) bool {
		if !keep(c.seg.App) {
			endWith(e, c.call, why)
		}
		return !keep(c.seg.App)
	})
	return segments
}

// status implements Publisher.RunStatus.
func (rs *runs) status() (s pointers.RunStatus) {
	for _, seg := range rs.served.Segments() {
		if !seg.State.Placed {
			continue
		}
		unplaced := rs.store.RunTable.Unplaced(seg, rs.acks)
		s.Unplaced += unplaced
		if seg.State.Restoring {
			s.Restoring += unplaced
		}
		s.Refusals = addRefusals(s.Refusals, seg)
	}
	return s
}

// addRefusals adds the nodes that lack capacity for objects of seg.
func addRefusals(all []pointers.Refusal, seg *pointers.Segment) []pointers.Refusal {
	if seg.State.Run == nil {
		return all
	}
	counted := make(map[idspace.ID]int) // A node may lack an object under several salts.
	for _, at := range seg.State.Run.Progress {
		r := at.Refusal
		r.Objects = min(r.Objects, seg.Len()-counted[r.By])
		counted[r.By] += r.Objects
		if i := slices.IndexFunc(all, func(o pointers.Refusal) bool { return o.By == r.By }); i >= 0 {
			all[i].Objects += r.Objects
		} else if r.Objects > 0 {
			all = append(all, r)
		}
	}
	return all
}
