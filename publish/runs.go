package publish

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/catalog"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/keyrange"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A large batch is published as a run (docs/protocol/runs.md). Package placement keeps offering it,
// and reports which key ranges have not reached their roots. Nothing is tracked per object.

// RunPlacement is the part of package placement that places this node's runs.
type RunPlacement interface {
	ServeRun(e env.Env, seg *pointers.Segment, signed *wire.SignedRecord, rec *wire.BatchRecord)
	Forget(e env.Env, keys []pointers.Key)
}

// A runCall is an application call that waits for a run to be placed.
type runCall struct {
	call     env.Call
	seg      *pointers.Segment
	omitted  catalog.Bitmap // the objects of the list that the call does not publish
	deadline mono.Time
	merge    bool // the objects are served already

	unplaced int       // the lowest number of unplaced objects so far
	placedAt mono.Time // when that last fell
}

// mergeIdleTimeout is how long a merge may make no progress. A slow link further down a path shows
// progress only once per slice.
const mergeIdleTimeout = 10 * time.Minute

// observe records the current number of unplaced objects.
func (c *runCall) observe(now mono.Time, unplaced int) {
	if unplaced < c.unplaced {
		c.unplaced, c.placedAt = unplaced, now
	}
}

// expiry returns when c times out, unless it makes further progress.
func (c *runCall) expiry() mono.Time {
	r := c.seg.State.Run
	if !c.merge || r == nil {
		return c.deadline
	}
	return min(c.deadline, max(c.placedAt, r.SuppliedAt).Add(mergeIdleTimeout))
}

// OnPublishRun starts serving the objects of a run and publishes them. The outcome lists the
// objects that too few roots have stored. They are served afterwards only if they were before.
func (p *Publisher) OnPublishRun(e env.Env, m *env.PublishRunRequest) {
	if !p.checkCall(e, m.Call, pointers.Key{App: m.List.App}) || !p.checkMember(e, m.Call) {
		return
	}
	c := catalog.Contents{List: m.List}
	if m.Existing {
		c = p.onlyServed(c)
	}
	if c.Len() == 0 {
		e.Deliver(&env.Outcome{Call: m.Call, Status: env.OK})
		return
	}
	seg := p.addRun(e, c)
	if seg == nil {
		p.refuseOverLimit(e, m.Call)
		return
	}
	call := &runCall{
		call: m.Call, seg: seg, omitted: c.Removed, deadline: p.deadline(e, m.Deadline), merge: m.Existing,
		unplaced: seg.Len(), placedAt: e.Now(),
	}
	p.runCalls = append(p.runCalls, call)
	p.arm(e, timerRunCalls, call.expiry())
}

// onlyServed returns c without the objects that are no longer served.
func (p *Publisher) onlyServed(c catalog.Contents) catalog.Contents {
	removed := slices.Clone(c.Removed)
	for i, guid := range c.All() {
		if !p.Served.Has(pointers.Key{GUID: guid, App: c.App}) {
			removed = removed.With(i)
		}
	}
	return catalog.Contents{List: c.List, Removed: removed}
}

// addRun serves and signs a run. It returns nil if this node would serve too many objects.
func (p *Publisher) addRun(e env.Env, c catalog.Contents) *pointers.Segment {
	seg := p.Served.AddSegment(c)
	if seg == nil {
		return nil
	}
	for _, guid := range c.All() {
		if old := p.singles[pointers.Key{GUID: guid, App: c.App}]; old != nil && old.withdrawn {
			p.supersede(e, old)
		}
	}
	return p.signRun(e, seg)
}

// runRecord returns a header for seg with the next sequence number.
func (p *Publisher) runRecord(seg *pointers.Segment, withdrawn bool) *wire.BatchRecord {
	p.last.Counter++
	rec := p.record(&publication{app: seg.App, sequence: p.last, withdrawn: withdrawn})
	rec.Count, rec.Roots = uint32(seg.Objects.Len()), seg.Roots
	return rec
}

// signRun signs a header for seg. A renewal keeps the sequence of the objects. Holders identify a
// run by its objects, so if another segment has the same list, that one takes over and is returned.
func (p *Publisher) signRun(e env.Env, seg *pointers.Segment) *pointers.Segment {
	rec := p.runRecord(seg, false)
	r := p.Store.FindRun(p.Store.Server(wire.ServerRefTo(p.cfg.Self)), rec)
	if r != nil && r.Own != seg && p.serves(r.Own) {
		p.Served.Absorb(r.Own, seg)
		seg = r.Own
		seg.State.Outranked = true
	}
	state := &seg.State
	if state.Run == nil || state.Outranked {
		state.Sequence, state.Outranked = p.last, false
		state.RenewAt = e.Now().Add(p.firstPeriod(e))
	} else {
		rec.SinceGeneration, rec.SinceCounter = state.Sequence.Generation, state.Sequence.Counter
		state.RenewAt = e.Now().Add(p.nextPeriod(e))
	}
	p.Runs.ServeRun(e, seg, p.sign(e, rec), rec)
	p.arm(e, timerRenewRuns, state.RenewAt)
	return seg
}

func (p *Publisher) serves(seg *pointers.Segment) bool { return p.Served.Segment(seg.ID) == seg }

// maxRunRenewals is the number of runs that are signed in one step.
const maxRunRenewals = 64

// RenewRuns signs the runs whose headers are due, or that have none because they are from before a
// restart. It must be called when this node has joined.
func (p *Publisher) RenewRuns(e env.Env) {
	signed := 0
	for _, seg := range p.Served.Segments() {
		if seg.State.RenewAt > e.Now() || signed == maxRunRenewals {
			p.arm(e, timerRenewRuns, max(seg.State.RenewAt, e.Now().Add(time.Millisecond)))
			continue
		}
		p.sampleRunLater(e, p.signRun(e, seg))
		signed++
	}
}

// outrank has seg signed again, under a new sequence.
func (p *Publisher) outrank(e env.Env, seg *pointers.Segment) {
	if seg.State.Run != nil {
		seg.State.Outranked, seg.State.RenewAt = true, 0
		p.arm(e, timerRenewRuns, e.Now())
	}
}

// OnRunProgress is called from within package placement, so it defers the calls to a timer.
func (p *Publisher) OnRunProgress(e env.Env, seg *pointers.Segment) {
	seg.State.Restoring = seg.State.Restoring && p.Store.Unplaced(seg, p.cfg.Acks) > 0
	if p.isAwaited(seg) || len(p.runWaits)+len(p.removals) > 0 {
		p.arm(e, timerRunCalls, e.Now())
	}
}

func (p *Publisher) isAwaited(seg *pointers.Segment) bool {
	return slices.ContainsFunc(p.runCalls, func(c *runCall) bool { return c.seg == seg })
}

func inProgress(at pointers.Progress) bool { return at.Missing != at.Refused }

// onRunCalls ends the calls and the waits that are decided or have timed out.
func (p *Publisher) onRunCalls(e env.Env) {
	for _, c := range slices.Clone(p.runCalls) {
		c.observe(e.Now(), p.Store.Unplaced(c.seg, p.cfg.Acks))
		switch r := c.seg.State.Run; {
		case c.seg.State.Dropped || c.unplaced == 0:
			e.Deliver(p.endRunCall(e, c, env.OK))
		case r != nil && !slices.ContainsFunc(r.Progress, inProgress):
			e.Deliver(p.endRunCall(e, c, env.Limit))
		case c.expiry() <= e.Now():
			e.Deliver(p.endRunCall(e, c, env.TimedOut))
		default:
			p.arm(e, timerRunCalls, c.expiry())
		}
	}
	p.evaluateRemovals(e)
	p.endRunWaits(e)
}

// endRunCall ends c, and returns its outcome. status applies if any object is not placed.
func (p *Publisher) endRunCall(e env.Env, c *runCall, status env.Status) *env.Outcome {
	p.runCalls = slices.DeleteFunc(p.runCalls, func(o *runCall) bool { return o == c })
	seg, o := c.seg, &env.Outcome{Call: c.call, Status: env.OK}
	removed := seg.Contents().Removed
	for i := range 8 * len(removed) {
		if removed.Has(i) && !c.omitted.Has(i) && !p.Served.Has(pointers.Key{GUID: seg.GUID(i), App: seg.App}) {
			o.Superseded = append(o.Superseded, seg.GUID(i))
		}
	}
	var unplaced []int
	if status != env.OK {
		unplaced = p.unplacedObjects(seg)
	}
	if c.merge && len(unplaced) > 0 { // Half a merge would leave more fragments than before.
		unplaced = nil
		for i := range seg.Contents().All() {
			unplaced = append(unplaced, i)
		}
	}
	for _, i := range unplaced {
		o.Status, o.Missing = status, append(o.Missing, seg.GUID(i))
	}
	if o.Status == env.Limit {
		for _, r := range addRefusals(nil, seg) {
			o.Refused = append(o.Refused, env.Refused{By: r.By, Limit: env.LimitOf(r.Limit)})
		}
	}
	if len(unplaced) == 0 || !p.isAwaited(seg) {
		p.settleRun(e, seg, slices.DeleteFunc(unplaced, seg.State.IsPlaced))
	}
	return o
}

// unplacedObjects returns the indexes of the objects of seg that too few roots hold.
func (p *Publisher) unplacedObjects(seg *pointers.Segment) (indexes []int) {
	for i, guid := range seg.Contents().All() {
		holders := 0
		for salt := 0; seg.State.Run != nil && salt < p.cfg.Roots; salt++ {
			if !seg.State.Run.Progress[salt].Missing.Has(keyrange.Head(p.cfg.Space.Salted(guid, salt, p.cfg.Roots))) {
				holders++
			}
		}
		if holders < p.cfg.Acks {
			indexes = append(indexes, i)
		}
	}
	return indexes
}

// settleRun removes the objects that have failed from a new run, and moves the others out of their
// previous places.
func (p *Publisher) settleRun(e env.Env, seg *pointers.Segment, failed []int) {
	for _, i := range failed {
		p.Served.RemoveFromSegment(seg, i)
		// At a node that lacks runs, the failed pointer has replaced the earlier one.
		key := pointers.Key{GUID: seg.GUID(i), App: seg.App}
		for _, earlier := range p.Served.SegmentsOf(key) {
			p.outrank(e, earlier.Segment)
			p.Served.ExpectStrays(earlier.Segment, e.Now())
		}
		switch o := p.Served.Find(key); {
		case o == nil || !o.Signed():
		case p.survivesFailure(o, env.TimedOut) || p.singles[key] != nil || p.batches[o.Sequence().Counter] != nil:
			o.Batch().Outranked = true
			p.schedule(e, o.Batch(), 0)
		default: // Its own publish has failed too.
			p.Served.Remove(key)
			p.Runs.Forget(e, []pointers.Key{key})
		}
	}
	if !seg.State.Dropped {
		places := p.Served.Len()
		p.Runs.Forget(e, p.Served.MarkSegmentPlaced(seg))
		if p.Served.Len() < places {
			p.Served.ExpectStrays(seg, e.Now())
		}
		p.sampleRunLater(e, seg)
	}
}

// RunStatus returns which objects of runs are not placed, and why.
func (p *Publisher) RunStatus() (s pointers.RunStatus) {
	for _, seg := range p.Served.Segments() {
		if !seg.State.Placed {
			continue
		}
		unplaced := p.Store.Unplaced(seg, p.cfg.Acks)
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
