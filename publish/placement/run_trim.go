package placement

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/keyrange"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

const (
	// trimDelay is how long objects that no source needs are kept. While the tables settle, they are
	// often needed again.
	trimDelay = 30 * time.Second
	// runRetention is how long the slices of a server that has stopped are kept for its restart. The
	// store evicts them earlier if it needs the space.
	runRetention = time.Hour
)

// trim releases the objects that the sources of a run have not needed for some time.
func (ps *pulls) trim(e env.Env, st *runState) {
	if st.Own != nil {
		return
	}
	if st.Stale && st.updateNeeded() {
		st.trimAt, st.margin = e.Now().Add(trimDelay), 0
		if st.MayReturn() {
			st.trimAt = e.Now().Add(runRetention)
		}
	}
	if st.trimAt == 0 || !st.due(e, st.trimAt) {
		return
	}
	if st.Active() && (!st.Server.Alive() || st.Server.ReportedDead()) {
		// Its sources are about to expire, one after another.
		st.trimAt = e.Now().Add(trimDelay)
		st.wakeBy(st.trimAt)
		return
	}
	st.trimAt = 0
	if st.Whole() == nil || 4*st.neededObjects(keyrange.All) < 3*int(st.Record.Count) {
		ps.shrink(st, keyrange.All)
	}
}

// updateNeeded recomputes the keys that the sources need, and reports whether they have changed.
func (st *runState) updateNeeded() (changed bool) {
	for salt := range st.salts {
		keys := keyrange.None
		for _, in := range st.inbound {
			if in.Salt == salt && !in.Header.Withdraws() {
				keys = keys.Union(in.Keys).Widen(wire.MaxRange)
			}
		}
		changed = changed || keys != st.salts[salt].needed
		st.salts[salt].needed = keys
	}
	return changed
}

// neededObjects estimates how many objects the sources need within a range, over all salts.
func (st *runState) neededObjects(within keyrange.Range) (objects int) {
	for salt, s := range st.salts {
		density := 0.0
		for _, in := range st.inbound {
			if in.Salt == salt {
				density = max(density, in.density())
			}
		}
		objects += int(min(density*s.needed.Intersect(within).Fraction(), float64(st.Record.Count)))
	}
	return objects
}

// shrink reduces the slices of a run to the needed keys within a range, and reports whether that
// has freed anything.
func (ps *pulls) shrink(st *runState, within keyrange.Range) bool {
	var kept []pointers.Slice
	for salt, s := range st.salts {
		held := st.Slice(salt)
		keys := held.Keys.Intersect(s.needed).Intersect(within)
		if keys == keyrange.None {
			continue
		}
		if keys != held.Keys {
			list := ps.states.listOf(st.Run, salt)
			if list == nil {
				return false
			}
			held = pointers.Slice{List: list.Subset(list.Select(keys).Indexes), Keys: keys}
			ps.states.charge(held.List.Len())
		}
		kept = append(kept, held)
	}
	ps.states.charge(st.NumHeld())
	return ps.runTable.Shrink(st.Run, kept)
}

// shedUntil releases objects of a server of which this node is not the root, until fits returns
// true. It returns the last result of fits. Otherwise the first hops, which get a quarter of all
// objects, would limit the capacity of an overlay of any size.
func (ps *pulls) shedUntil(e env.Env, sv *pointers.Server, fits func() bool) bool {
	if fits() {
		return true
	}
	sv.CrowdedUntil = e.Now().Add(2 * lease.Period) // or what is shed would be pulled again
	for _, r := range ps.runTable.All() {
		if r.Server != sv || r.NumHeld() == 0 {
			continue
		}
		st := ps.states.ensure(r)
		root := ps.planOf(e, st, 0).root
		if st.shedFor == root {
			continue
		}
		st.shedFor = root
		if st.neededObjects(root) < r.NumHeld() && ps.shrink(st, root) && fits() {
			return true
		}
	}
	return false
}
