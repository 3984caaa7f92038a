package pointers

import (
	"container/list"
	"math"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/catalog"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/keyrange"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// RunTable is the part of a Store that holds runs, with their sources and slices, and schedules the
// work on them. Runs share their servers, branches and quota with the stored pointers.
type RunTable struct {
	self     idspace.ID
	space    *idspace.Space // Store.Space, which may be set after New
	quota    *quota
	servers  *serverTable
	branches *BranchTable

	all       schedule[*Run] // by the time at which they are due
	byID      map[runID]*Run
	index     catalog.Set[*Run]         // the slices
	own       catalog.Set[SegmentState] // this node's runs; maintained by Served
	lastID    catalog.ID
	lacking   map[*Run]bool // runs with a source whose objects are not all held
	idle      list.List     // of the runs whose slices no source needs, oldest first
	live      int           // sum of Run.live
	version   uint64        // see Store.RunChanges
	changes   uint64        // see Store.Changes
	overrides int           // in all runs
	wakeups   int64
	offers    offerTally
	overflow  mono.Time // until when an offer that could not be recorded may apply
}

type runID struct {
	server     *Server
	app, roots string
	count      uint32
}

func idOfRun(sv *Server, rec *wire.BatchRecord) runID {
	return runID{sv, rec.App, string(rec.Roots), rec.Count}
}

// Find returns the run that a header of sv describes, or nil.
func (t *RunTable) Find(sv *Server, rec *wire.BatchRecord) *Run { return t.byID[idOfRun(sv, rec)] }

// All returns all runs, in a deterministic order.
func (t *RunTable) All() []*Run { return slices.Clone(t.all) }

// Len returns the number of runs.
func (t *RunTable) Len() int { return len(t.all) }

// Wake makes r due, after the runs that were woken before.
func (t *RunTable) Wake(r *Run) {
	if r.at >= 0 {
		t.wakeups++
		t.all.set(r, mono.Time(math.MinInt64+t.wakeups))
	}
}

// Invalidate marks r as stale, and wakes it.
func (t *RunTable) Invalidate(r *Run) {
	r.Stale = true
	t.Wake(r)
}

// Sleep sets the time at which r is due next.
func (t *RunTable) Sleep(r *Run, until mono.Time) { t.all.set(r, until) }

// Next returns the run that is due first, or nil, and the time.
func (t *RunTable) Next() (*Run, mono.Time) {
	if r, ok := t.all.first(); ok {
		return r, r.at
	}
	return nil, 0
}

// PutSource adds or replaces a source. If there is no capacity for it, PutSource drops the
// earlier version and returns nil. This node then votes on no object until the offer would expire.
func (t *RunTable) PutSource(u SourceUpdate, now mono.Time) *Source {
	r := t.Find(u.Server, u.Record)
	src := r.Source(u.From, u.Copy, u.Offer.Salt)
	if !t.admitsSource(u, src) {
		if src != nil {
			t.DropSource(src, now)
		}
		t.quota.refuse(wire.Limit_LIMIT_BYTES)
		t.overflow = max(t.overflow, u.Deadline.Add(lease.TTL))
		return nil
	}
	if r == nil {
		r = &Run{Server: u.Server, Record: u.Record, Progress: make([]Progress, u.Record.Salts())}
		t.servers.add(u.Server)
		u.Server.runs++
		t.byID[idOfRun(u.Server, u.Record)] = r
	}
	header := r.adopt(u.Deposit, now)
	if src == nil {
		b := t.branches.ensure(u.Server, u.From, u.Copy, false)
		src = &Source{Run: r, Branch: b, inBranch: len(b.sources)}
		r.Sources, b.sources = append(r.Sources, src), append(b.sources, src)
	} else {
		src.Branch.countOffer(src.Offer, -1)
	}
	src.Offer, src.Header, src.Latency, src.EndAt = u.Offer, header, u.Latency, 0
	src.Branch.countOffer(src.Offer, 1)
	t.offers.charge(src, t.sourceMemory(u))
	t.branches.setDeadline(src.Branch, u.Deadline)
	r.silentSince = 0
	t.changed(r)
	return src
}

// DropSource deletes a source. The slices stay.
func (t *RunTable) DropSource(src *Source, now mono.Time) {
	r, b := src.Run, src.Branch
	r.Sources = slices.DeleteFunc(r.Sources, func(o *Source) bool { return o == src })
	var moved *Source
	b.sources, moved = swapRemove(b.sources, src.inBranch)
	moved.inBranch = src.inBranch
	b.countOffer(src.Offer, -1)
	t.offers.charge(src, 0)
	if b.len == 0 {
		t.branches.delete(b)
	}
	if len(r.Sources) == 0 {
		t.overrides -= len(r.overrides)
		r.overrides = nil
	}
	if len(r.Sources) == 0 && !src.Header.Withdraws() {
		r.withdrawal = nil
		r.silentSince, r.silentUntil = t.servers.unresponsiveSince(r.Server, now), src.Header.at
	}
	t.changed(r)
}

// Delete deletes a run that has neither sources nor slices.
func (t *RunTable) Delete(r *Run) {
	t.changes++
	t.all.remove(r)
	delete(t.byID, idOfRun(r.Server, r.Record))
	r.Server.runs--
	if r.Own != nil {
		r.Own.State.Run = nil // It may have expired while this node was suspended.
		// Its objects may return in another run.
		r.Server.straysUntil = r.StraysUntil()
	}
	t.servers.deleteIfUnused(r.Server)
}

// changed updates what is derived from the sources and slices of r.
func (t *RunTable) changed(r *Run) {
	t.changes++
	t.version++
	t.Invalidate(r)
	if r.Server.ID != t.self && slices.ContainsFunc(r.Sources, func(src *Source) bool { return src.Lacking() != keyrange.None }) {
		t.lacking[r] = true
	} else {
		delete(t.lacking, r)
	}
	switch idle := len(r.slices) > 0 && !r.Active(); {
	case idle && r.idle == nil:
		r.idle = t.idle.PushBack(r)
	case !idle && r.idle != nil:
		t.idle.Remove(r.idle)
		r.idle = nil
	}
	t.countLive(r)
}
