package publish

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/catalog"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/keyrange"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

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

// publish begins the call m. It reports false, and delivers no outcome, if this node would serve
// too many objects.
func (rs *runs) publish(e env.Env, m *env.PublishRunRequest) bool {
	c := catalog.Contents{List: m.List}
	if m.Existing {
		c = rs.onlyServed(c)
	}
	if c.Len() == 0 {
		endWith(e, m.Call, env.OK)
		return true
	}
	seg := rs.add(e, c)
	if seg == nil {
		return false
	}
	call := &runCall{
		call: m.Call, seg: seg, omitted: c.Removed, deadline: deadlineOrDefault(e, m.Deadline), merge: m.Existing,
		unplaced: seg.Len(), placedAt: e.Now(),
	}
	rs.calls = append(rs.calls, call)
	rs.timers.arm(e, timerRunCalls, call.expiry())
	return true
}

func (rs *runs) isAwaited(seg *pointers.Segment) bool {
	return slices.ContainsFunc(rs.calls, func(c *runCall) bool { return c.seg == seg })
}

func inProgress(at pointers.Progress) bool { return at.Missing != at.Refused }

// evaluate ends the calls that are decided or have timed out.
func (rs *runs) evaluate(e env.Env) {
	for _, c := range slices.Clone(rs.calls) {
		c.observe(e.Now(), rs.store.RunTable.Unplaced(c.seg, rs.acks))
		switch r := c.seg.State.Run; {
		case c.seg.State.Dropped || c.unplaced == 0:
			e.Deliver(rs.endCall(e, c, env.OK))
		case r != nil && !slices.ContainsFunc(r.Progress, inProgress):
			e.Deliver(rs.endCall(e, c, env.Limit))
		case c.expiry() <= e.Now():
			e.Deliver(rs.endCall(e, c, env.TimedOut))
		default:
			rs.timers.arm(e, timerRunCalls, c.expiry())
		}
	}
}

// cancel abandons call, if it waits for a run.
func (rs *runs) cancel(e env.Env, call env.Call) {
	if i := slices.IndexFunc(rs.calls, func(c *runCall) bool { return c.call == call }); i >= 0 {
		rs.endCall(e, rs.calls[i], env.TimedOut)
	}
}

// endCall ends c, and returns its outcome. status applies if any object is not placed.
func (rs *runs) endCall(e env.Env, c *runCall, status env.Status) *env.Outcome {
	rs.calls = slices.DeleteFunc(rs.calls, func(o *runCall) bool { return o == c })
	seg, o := c.seg, &env.Outcome{Call: c.call, Status: env.OK}
	removed := seg.Contents().Removed
	for i := range 8 * len(removed) {
		if removed.Has(i) && !c.omitted.Has(i) && !rs.served.Has(pointers.Key{GUID: seg.GUID(i), App: seg.App}) {
			o.Superseded = append(o.Superseded, seg.GUID(i))
		}
	}
	var unplaced []int
	if status != env.OK {
		unplaced = rs.unplacedObjects(seg)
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
	if len(unplaced) == 0 || !rs.isAwaited(seg) {
		rs.settle(e, seg, slices.DeleteFunc(unplaced, seg.State.IsPlaced))
	}
	return o
}

// unplacedObjects returns the indexes of the objects of seg that too few roots hold.
func (rs *runs) unplacedObjects(seg *pointers.Segment) (indexes []int) {
	for i, guid := range seg.Contents().All() {
		holders := 0
		for salt := 0; seg.State.Run != nil && salt < rs.roots; salt++ {
			if !seg.State.Run.Progress[salt].Missing.Has(keyrange.Head(rs.space.Salted(guid, salt, rs.roots))) {
				holders++
			}
		}
		if holders < rs.acks {
			indexes = append(indexes, i)
		}
	}
	return indexes
}
