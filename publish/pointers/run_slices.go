package pointers

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/catalog"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/keyrange"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A Slice is the objects of a run in a key range. A run has either one slice with all its objects,
// which serves all salts, or at most one slice per salt.
type Slice struct {
	List *batch.CompactList
	Keys keyrange.Range // under the list's salt
}

type heldSlice struct {
	Slice
	whole   bool
	segment *catalog.Segment[*Run]
}

// Slices returns the slices of r.
func (r *Run) Slices() (all []Slice) {
	for _, held := range r.slices {
		all = append(all, held.Slice)
	}
	return all
}

// Whole returns the list of all objects of r under some salt, or nil if this node lacks any.
func (r *Run) Whole() *batch.CompactList {
	switch {
	case r.Own != nil:
		return r.Own.Objects
	case len(r.slices) == 1 && r.slices[0].whole:
		return r.slices[0].List
	}
	return nil
}

// Slice returns the slice of a salt, or the zero Slice. The list of a whole run may belong to
// another salt.
func (r *Run) Slice(salt int) Slice {
	if whole := r.Whole(); whole != nil {
		return Slice{whole, keyrange.All}
	}
	for _, held := range r.slices {
		if held.List.Salt() == salt {
			return held.Slice
		}
	}
	return Slice{}
}

// Held returns the keys under a salt whose objects this node holds.
func (r *Run) Held(salt int) keyrange.Range { return r.Slice(salt).Keys }

// NumHeld returns the number of objects in the slices of r.
func (r *Run) NumHeld() int { return r.used.places }

// AddSlice adds a verified slice from a neighbor to r. If ok is false, limit is the reason.
func (t *RunTable) AddSlice(r *Run, add Slice, from idspace.ID) (limit wire.Limit, ok bool) {
	old := r.Slice(add.List.Salt())
	switch {
	case r.Whole() != nil:
		return 0, true
	case !r.isWhole(add.List):
		if add, ok = r.Join(old, add); !ok {
			return wire.Limit_LIMIT_PEER, false
		}
	}
	all := slices.DeleteFunc(r.Slices(), func(o Slice) bool { return o == old || r.isWhole(add.List) })
	all = append(all, add)
	limit, ok = t.makeSpaceFor(r, from, loadOfSlices(all))
	if ok {
		t.setSlices(r, all, from)
	}
	return limit, ok
}

// Join merges add into old, which is zero or another slice of the same trie. If their ranges are
// too complex to unite, the simpler one wins. ok is false if that is old, or if the trie has more
// objects than its header says.
func (r *Run) Join(old, add Slice) (joined Slice, ok bool) {
	if old.List == nil {
		return add, true
	}
	keys := old.Keys.Union(add.Keys)
	if len(keys) > wire.MaxRange {
		return add, len(add.Keys) < len(old.Keys)
	}
	joined = Slice{old.List.Merge(add.List), keys}
	return joined, joined.List.Len() <= int(r.Record.Count)
}

func (r *Run) isWhole(list *batch.CompactList) bool { return list.NumObjects() == int(r.Record.Count) }

// Shrink replaces the slices of r, unless that would free no capacity. It reports whether it did.
func (t *RunTable) Shrink(r *Run, to []Slice) bool {
	after := loadOfSlices(to)
	after.pointers = 0
	if !after.within(r.used) || after.memory == r.used.memory {
		return false
	}
	counted := r.used.pointers
	t.setSlices(r, to, r.payer)
	t.countAtMost(r, counted)
	return true
}

func (t *RunTable) setSlices(r *Run, to []Slice, payer idspace.ID) {
	r.slices = slices.DeleteFunc(r.slices, func(held heldSlice) bool {
		gone := !slices.Contains(to, held.Slice)
		if gone {
			t.index.Delete(held.segment)
		}
		return gone
	})
	kept := r.Slices()
	for _, add := range to {
		if !slices.Contains(kept, add) {
			t.lastID++
			seg := t.index.Add(catalog.Contents{ID: t.lastID, App: r.Record.App, Objects: add.List})
			seg.State = r
			r.slices = append(r.slices, heldSlice{add, r.isWhole(add.List), seg})
		}
	}
	t.charge(r, -1)
	r.used, r.payer = loadOfSlices(to), payer
	t.charge(r, 1)
	t.changed(r)
}

// charge adds the slices of r to the tally if times is 1, and subtracts them if times is -1.
func (t *RunTable) charge(r *Run, times int) {
	t.quota.run(r, times)
	r.Server.inRuns = r.Server.inRuns.plus(r.used, times)
}

// countLive updates the number of objects that lookups can find in r. Removed objects still take
// memory, but no longer count against the limits on the number of pointers.
func (t *RunTable) countLive(r *Run) {
	offered, removed := 0, 0
	for _, src := range r.Sources {
		offered, removed = offered+src.Count, removed+len(src.Removed)
	}
	live := 0
	if r.Active() {
		live = r.NumHeld() - int(int64(r.NumHeld())*int64(min(removed, offered))/int64(max(offered, 1)))
		t.countAtMost(r, live)
	}
	t.live += live - r.live
	r.Server.liveInRuns += live - r.live
	r.live = live
}

func (t *RunTable) countAtMost(r *Run, pointers int) {
	t.charge(r, -1)
	r.used.pointers = min(r.used.pointers, pointers)
	t.charge(r, 1)
}

// HasSpaceFor reports whether r may grow to the given number of objects from a neighbor. If ok is
// false, limit is the reason.
func (t *RunTable) HasSpaceFor(r *Run, from idspace.ID, objects int) (limit wire.Limit, ok bool) {
	return t.makeSpaceFor(r, from, sliceLoad(objects, objects*sliceObjectSize))
}

// CountRefusal adds objects of a run to the number of refused pointers.
func (t *RunTable) CountRefusal(limit wire.Limit, objects int) {
	t.quota.counts.Refused += uint64(objects)
	t.quota.counts.RefusedByLimit[limit] += uint64(objects)
}

// makeSpaceFor reports whether the slices of r may be replaced by ones that use total.
func (t *RunTable) makeSpaceFor(r *Run, from idspace.ID, total load) (limit wire.Limit, ok bool) {
	t.charge(r, -1)
	defer t.charge(r, 1)
	t.makeSpace(r, func() bool {
		limit, ok = t.quota.fits(r.Server, from, total, t.quota.free())
		if t.index.NumSegments() > catalog.MaxSegments-wire.MaxRoots {
			limit, ok = wire.Limit_LIMIT_NODE, false
		}
		return ok
	})
	return limit, ok
}

// idleLoad returns the capacity that makeSpace can free.
func (t *RunTable) idleLoad() (sum load) {
	for at := t.idle.Front(); at != nil; at = at.Next() {
		sum = sum.plus(at.Value.(*Run).used, 1)
	}
	return sum
}

// makeSpace deletes the slices of inactive runs other than keep until fits returns true.
func (t *RunTable) makeSpace(keep *Run, fits func() bool) {
	for next := t.idle.Front(); !fits() && next != nil; {
		r := next.Value.(*Run)
		next = next.Next()
		if r != keep {
			t.setSlices(r, nil, r.payer)
		}
	}
}

// offerTally accounts for the memory of sources. They have a budget of their own, because a node
// that is full must still know which objects it lacks.
type offerTally struct {
	total int
	peers map[idspace.ID]int
}

// minOfferBudget is the least budget for sources, in bytes.
const minOfferBudget = 1 << 20

// charge sets the memory of src.
func (t *offerTally) charge(src *Source, memory int) {
	t.total += memory - src.memory
	t.peers[src.Branch.Peer] += memory - src.memory
	if t.peers[src.Branch.Peer] == 0 {
		delete(t.peers, src.Branch.Peer)
	}
	src.memory = memory
}

func (t *RunTable) sourceMemory(u SourceUpdate) int {
	if u.Server.ID == t.self {
		return 0
	}
	size := sourceOverhead + u.Signed.Size() + len(u.Keys) + len(u.Ready) + removedSize*len(u.Removed)
	if u.Server.chargedToOffers {
		size += serverOverhead + u.Server.Record.Size()
	}
	return resident(size)
}

// admitsSource reports whether u may replace old, which is nil for a new source. Removals must not
// end a source, so existing ones may also use as much memory as the store does.
func (t *RunTable) admitsSource(u SourceUpdate, old *Source) bool {
	sv := u.Server
	switch known := t.servers.at(sv.ID); {
	case sv.ID == t.self:
		return true
	case known == nil:
		sv.chargedToOffers = sv.chargedToOffers || !sv.load().within(t.quota.free())
	case known != sv:
		return false
	}
	more, free := t.sourceMemory(u), max(min(t.quota.limits.Memory, t.quota.limits.Bytes)/2, minOfferBudget)-t.offers.total
	if old != nil {
		more, free = more-old.memory, free+max(t.quota.others.memory, minOfferBudget)
	}
	return more <= 0 || (more <= free && (t.offers.peers[u.From]+more)/memoryShare <= free)
}
