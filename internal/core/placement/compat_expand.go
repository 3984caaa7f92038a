package placement

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/keyrange"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Releases 0.1.0 to 0.3.0 lack wire.Runs, so such a neighbor gets pointers. This node deposits the
// objects of that neighbor's ranges with itself, under the run's header. From there they are sent,
// acknowledged, compared and moved like other pointers, but only to such neighbors.

// expander turns ranges of runs into pointers.
//
// Invariant: an expansion has at most one chunk in flight, and all together at most maxExpanding.
type expander struct {
	self       idspace.ID
	store      *pointers.Store
	timers     *timers
	holders    *holders
	states     *runStates
	drop       func(env.Env, pointers.Placement)
	sendHeader func(h *pointers.Header, except idspace.ID)
	deposit    func(e env.Env, d pointers.Deposit, items []int32, ack *owedAck, newer *bundle)
	releaseAck func(env.Env, *owedAck)

	inFlight int // chunks that await their acknowledgements
}

// An expansion is the part of a salt's input that goes to those neighbors.
type expansion struct {
	extent
	path     keyrange.Range // the planned keys whose next hop is one of them
	nextHop  idspace.ID     // any such next hop
	progress pointers.Progress
	stale    bool // the states may not match the input

	deposit  pointers.Deposit   // of all its pointers, with the objects in Slice
	list     *batch.CompactList // of that slice
	listed   keyrange.Range     // the keys that this slice covers
	heads    []uint64           // by index in the slice
	states   []pointerState     // likewise
	next     int32              // the index at which the current pass continues
	inFlight bool
	retryAt  mono.Time // when pointers that have failed are deposited again
	retries  int
}

// pointerState is the state of an object in an expansion.
type pointerState uint8

const (
	unexpanded pointerState = iota
	expanded                // and acknowledged by its root, if its key is in expansion.path
	failed
	refusedOnce // which may mean that the object has just been withdrawn
	refusedAgain
)

const (
	// expandChunkSize is the number of pointers that are deposited in one step.
	expandChunkSize = 2048
	// maxExpanding is the number of chunks that may await their acknowledgements.
	maxExpanding = 8
	// expandDelay is how long a run waits if that many do.
	expandDelay = 100 * time.Millisecond
)

func (x *expansion) pathKeys() keyrange.Range {
	if x == nil {
		return keyrange.None
	}
	return x.path
}

// planExpansion updates the extent of a salt's expansion. Unless moves is set, it only shrinks.
func (s *saltState) planExpansion(now mono.Time, plan rangePlan, moves bool) {
	if s.expansion == nil && !plan.expands() {
		return
	}
	if s.expansion == nil {
		s.expansion = new(expansion)
	}
	x := s.expansion
	planned, path := keyrange.None, keyrange.None
	if !moves {
		planned, path = x.planned.Intersect(s.keys), x.path.Intersect(s.keys)
	}
	for _, r := range plan.routes {
		if r.old {
			planned = planned.Union(r.keys)
		}
		if r.old && r.Copy.OnPath() {
			path, x.nextHop = path.Union(r.keys), r.Peer
		}
	}
	x.update(now, s.keys, planned, s.moving)
	x.path, x.stale = path, true
}

// expand brings the pointers of a salt's expansion in line with its extent, one chunk at a time.
func (ex *expander) expand(e env.Env, st *runState, salt int) {
	s := &st.salts[salt]
	x := s.expansion
	if x == nil {
		return
	}
	keys := x.current.Intersect(st.Held(salt).Union(x.listed))
	wanted := pointers.Offer{Keys: keys, Removed: s.removed}
	if x.stale {
		x.stale = false
		ex.dropExpanded(e, x, wanted)
		if x.current == keyrange.None {
			s.expansion = nil
			return
		}
		ex.prepareExpansion(e, st, salt, keys)
		x.progress.Missing, x.progress.Settling = x.current, s.header.Withdraws()
	}
	switch {
	case x.inFlight || x.progress.Missing == keyrange.None:
	case ex.inFlight >= maxExpanding:
		st.wakeBy(e.Now().Add(expandDelay))
	default:
		ex.expandChunk(e, st, x, wanted)
	}
}

// dropExpanded deletes the pointers of an expansion that are no longer wanted.
func (ex *expander) dropExpanded(e env.Env, x *expansion, wanted pointers.Offer) {
	d := x.deposit
	for i, state := range x.states {
		if state == unexpanded || wanted.Includes(x.heads[i]) {
			continue
		}
		x.states[i], d.Index = unexpanded, int32(i)
		ex.states.charge(withdrawalCost)
		p := ex.store.Find(d.Key(), d.Server.ID)
		if p == nil || !p.Header().Expanded || p.Sequence().Above(pointers.SequenceOf(d.Record)) {
			continue
		}
		for _, l := range p.PlacementList() {
			if b := l.Branch(); b.Out {
				ex.holders.refreshSoon(e, ex.holders.ensure(b.Peer))
			} else if b.Peer == ex.self && l.Salt == d.Salt {
				ex.drop(e, l)
			}
		}
	}
}

// prepareExpansion makes the header and the slice of an expansion current.
func (ex *expander) prepareExpansion(e env.Env, st *runState, salt int, keys keyrange.Range) {
	s := &st.salts[salt]
	x := s.expansion
	rec, err := s.header.Signed.Batch()
	if err != nil {
		panic(fmt.Sprintf("placement: invalid stored header: %v", err))
	}
	if h := st.Server.Header(rec); h != nil && s.header.Version.Above(h.Version) {
		ex.store.Batches.RenewHeader(h, s.header.Signed, rec, s.header.Expires())
		ex.sendHeader(h, ex.self)
	}
	d := &x.deposit
	renewed := d.Record != nil && pointers.SequenceOf(d.Record) == s.header.Sequence
	*d = pointers.Deposit{
		Signed: s.header.Signed, Record: rec, Slice: d.Slice, Server: st.Server, From: ex.self,
		Salt: salt, Roots: rec.Salts(), Latency: s.latency, Expanded: true,
	}
	if (renewed && x.listed.Covers(keys)) || keys == keyrange.None {
		return
	}
	if more := keys.Minus(x.listed); more != keyrange.None {
		list := ex.states.listOf(st.Run, salt)
		if list == nil {
			return
		}
		list = list.Subset(list.Select(more).Indexes)
		if x.list != nil {
			list = list.Merge(x.list)
		}
		if list.Len() > int(rec.Count) {
			return
		}
		x.list, x.listed = list, x.listed.Union(more)
	}
	d.Slice = pointers.NewBatchSlice(d.Signed, rec, x.list)
	x.reindex(renewed)
	ex.states.charge(x.list.Len())
}

// reindex carries the states over to a new slice. Under a new sequence, all pointers are due again.
func (x *expansion) reindex(sameSequence bool) {
	before := make(map[uint64]pointerState)
	for i, state := range x.states {
		if state != unexpanded && (!sameSequence || x.inFlight) {
			state = failed
		}
		before[x.heads[i]] = state
	}
	x.heads, x.states = make([]uint64, x.list.Len()), make([]pointerState, x.list.Len())
	for i := range x.deposit.Slice.Objects() {
		x.heads[i] = x.list.Head(int(i))
		x.states[i] = before[x.heads[i]]
	}
	x.next, x.retryAt, x.retries = 0, 0, 0
}

// expandChunk deposits the next pointers that are due. At the end of a pass over the slice, it sets
// the progress, and schedules another pass if any have failed.
func (ex *expander) expandChunk(e env.Env, st *runState, x *expansion, wanted pointers.Offer) {
	if x.list == nil || !st.due(e, x.retryAt) {
		return
	}
	var chunk []int32
	worst := expanded
	for i := range x.deposit.Slice.Objects() {
		if x.states[i] == expanded || !wanted.Includes(x.heads[i]) {
			continue
		}
		worst = max(worst, x.states[i], failed)
		if i >= x.next && len(chunk) < expandChunkSize {
			chunk = append(chunk, i)
		}
	}
	if len(chunk) > 0 {
		x.next = chunk[len(chunk)-1] + 1
		ex.depositExpanded(e, st, x, chunk)
		st.wakeBy(e.Now())
		return
	}
	x.next, x.progress = 0, pointers.Progress{Missing: x.current.Minus(x.listed)}
	if worst == expanded {
		x.retries = 0
		return
	}
	ex.timers.arm(e, timerPlans, e.Now()) // New pointers follow the tables, which may be ahead of the plan.
	x.progress.Missing = x.current
	if worst == refusedAgain {
		objects := 0
		for _, state := range x.states {
			if state == refusedAgain {
				objects++
			}
		}
		x.progress.Refused, x.progress.Refusal = x.current, pointers.Refusal{By: cmp.Or(x.nextHop, ex.self), Objects: objects}
	}
	x.retryAt = e.Now().Add(coalesceDelay << min(x.retries, maxPollDoublings+2))
	x.retries++
	st.wakeBy(x.retryAt)
}

// depositExpanded deposits the objects at the given indexes, and records their outcomes.
func (ex *expander) depositExpanded(e env.Env, st *runState, x *expansion, chunk []int32) {
	d := x.deposit
	d.LifeLeft = st.salts[d.Salt].header.Expires().Sub(e.Now())
	for _, src := range st.Sources {
		d.Deadline = max(d.Deadline, src.Branch.Deadline())
	}
	var onPath, offPath []int32
	for _, d.Index = range chunk {
		switch p := ex.store.Find(d.Key(), d.Server.ID); {
		case p != nil && p.Sequence().Above(pointers.SequenceOf(d.Record)):
			x.states[d.Index] = expanded
		case x.path.Has(x.heads[d.Index]):
			x.states[d.Index], onPath = max(x.states[d.Index], failed), append(onPath, d.Index)
		default:
			x.states[d.Index], offPath = expanded, append(offPath, d.Index)
		}
	}
	ack := &owedAck{outstanding: 1, deadline: e.Now().Add(maxAckTimeout)}
	ack.done = func() {
		x.inFlight = false
		ex.inFlight--
		if x.deposit.Slice == d.Slice {
			x.record(onPath, ack)
		}
		ex.states.wake(st)
	}
	x.inFlight = true
	ex.inFlight++
	ex.states.charge(withdrawalCost * len(chunk))
	ex.deposit(e, d, onPath, ack, new(bundle))
	ex.deposit(e, d, offPath, nil, new(bundle))
	ex.releaseAck(e, ack)
}

// record sets the states of the pointers that ack covers.
func (x *expansion) record(indexes []int32, ack *owedAck) {
	missing, refused := keyrange.Heads(nil).With(wire.Prints(ack.missing)), keyrange.Heads(nil).With(wire.Prints(ack.refused))
	d := x.deposit
	for _, d.Index = range indexes {
		switch state := &x.states[d.Index]; {
		case *state == unexpanded: // dropped meanwhile
		case len(refused) > 0 && refused.Has(d.Fingerprint()):
			*state = min(*state+1, refusedAgain)
		case len(missing) == 0 || !missing.Has(d.Fingerprint()):
			*state = expanded
		}
	}
}

// onlyExpanded reports whether a pointer is on a path only because this node has expanded it.
func (on path) onlyExpanded(self idspace.ID) bool {
	if !on.p.Header().Expanded {
		return false
	}
	for l := range on.p.Placements() {
		if b := l.Branch(); !b.Out && b.Copy == wire.Copy_COPY_PATH && b.Peer != self && pathOf(l) == on {
			return false
		}
	}
	return true
}

// withoutRunPeers removes from a plan the neighbors that get the run itself.
func (pn *planner) withoutRunPeers(w plan) plan {
	w.onward = slices.DeleteFunc(w.onward, func(to pointers.Destination) bool { return understandsRuns(pn.peers, to.Peer) })
	return w
}

func understandsRuns(peers Peers, id idspace.ID) bool { return understands(peers, id, wire.Runs) }

// expands reports whether any plan has a neighbor that gets pointers.
func (p *rangePlans) expands() bool {
	return slices.ContainsFunc(p.of[:], func(p *rangePlan) bool { return p != nil && p.expands() })
}

func (p *rangePlan) expands() bool {
	return slices.ContainsFunc(p.routes, func(r route) bool { return r.old })
}
