package pointers

import (
	"cmp"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/keyrange"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// The store keeps no Pointer for the objects of runs. Lookups create temporary ones, which must not
// be passed to methods that modify the store.

// saltedHeads computes the heads of an object's keys on demand.
type saltedHeads struct {
	space idspace.Space
	guid  idspace.ID
	roots [wire.MaxRoots]int // the number of roots for which each head was computed
	heads [wire.MaxRoots]uint64
}

func (h *saltedHeads) of(r *Run, salt int) uint64 {
	if roots := r.Record.Salts(); h.roots[salt] != roots {
		h.roots[salt], h.heads[salt] = roots, keyrange.Head(h.space.Salted(h.guid, salt, roots))
	}
	return h.heads[salt]
}

// pointer returns a temporary pointer for an object of one of r's lists, from the newest sources
// that include it. It returns nil if none does.
func (r *Run) pointer(heads *saltedHeads, list *batch.CompactList, index int) *Pointer {
	var header *Header
	var c shared
	for _, src := range r.Sources {
		if !src.Includes(heads.of(r, src.Salt)) {
			continue
		}
		if header == nil || src.Header.Sequence.Above(header.Sequence) {
			header, c = src.Header, shared{Latency: src.Latency}
		}
		if src.Header == header {
			c.Latency = min(c.Latency, src.Latency)
			c.places = append(c.places, place{src.Branch, src.Salt, r.Record.Salts()})
		}
	}
	switch {
	case header == nil, r.isOverridden(heads, header):
		return nil
	case header.Withdraws():
		c.State = Withdrawn
	case !r.Server.Alive():
		c.State = Dead
	}
	slice := &BatchSlice{Roots: r.Record.Salts(), app: r.Record.App, list: list, header: header}
	return &Pointer{sliceEntry{group: &group{shared: c, Server: r.Server, slice: slice}, index: uint16(index)}}
}

// pointersOf returns a temporary pointer for each list that has key.
func (t *RunTable) pointersOf(key Key) (found []*Pointer) {
	if len(t.all) == 0 {
		return nil
	}
	heads := saltedHeads{space: *t.space, guid: key.GUID}
	for _, m := range t.index.Find(key.GUID, key.App) {
		found = append(found, m.State.pointer(&heads, m.Objects, m.Index))
	}
	for _, m := range t.own.Find(key.GUID, key.App) {
		if m.State.Run != nil {
			found = append(found, m.State.Run.pointer(&heads, m.Objects, m.Index))
		}
	}
	return slices.DeleteFunc(found, func(p *Pointer) bool { return p == nil })
}

// withRuns returns the stored and the temporary pointers for key, sorted by comparePointers. Of
// several with the same server, the one with the highest sequence wins.
func (s *Store) withRuns(key Key) []*Pointer {
	list, more := s.pointersOf(key), s.RunTable.pointersOf(key)
	if len(more) == 0 {
		return list
	}
	list = append(more, list...)
	slices.SortStableFunc(list, func(a, b *Pointer) int {
		x, y := a.Sequence(), b.Sequence()
		return cmp.Or(idspace.Compare(a.Server.ID, b.Server.ID), cmp.Compare(y.Generation, x.Generation), cmp.Compare(y.Counter, x.Counter))
	})
	list = slices.CompactFunc(list, func(a, b *Pointer) bool { return a.Server == b.Server })
	slices.SortFunc(list, comparePointers)
	return list
}

// Lookup is like Find, but also returns the temporary pointers of runs.
func (s *Store) Lookup(key Key, server idspace.ID) *Pointer {
	best := s.Find(key, server)
	for _, p := range s.RunTable.pointersOf(key) {
		if p.Server.ID == server && (best == nil || !best.Sequence().Above(p.Sequence())) {
			best = p
		}
	}
	return best
}

// MayLack reports whether pointers for key may belong at this node, but are not here.
func (s *Store) MayLack(key Key, now mono.Time) bool {
	return s.Awaited.Incomplete(now) || s.RunTable.mayLack(key, now)
}

// mayLack reports whether key may be in an offer whose objects this node does not hold.
func (t *RunTable) mayLack(key Key, now mono.Time) bool {
	if t.overflow > now {
		return true
	}
	heads := saltedHeads{space: *t.space, guid: key.GUID}
	for r := range t.lacking { // unordered: any will do
		if r.Record.App == key.App && r.Server.Alive() && r.mayLack(&heads, now) {
			return true
		}
	}
	return false
}

func (r *Run) mayLack(heads *saltedHeads, now mono.Time) bool {
	expects := func(src *Source) bool {
		return src.AwaitUntil > now && !src.Header.Withdraws() && src.Includes(heads.of(r, src.Salt))
	}
	decides := func(held heldSlice) bool { return held.Keys.Has(heads.of(r, held.List.Salt())) }
	return slices.ContainsFunc(r.Sources, expects) && !slices.ContainsFunc(r.slices, decides)
}

// lastRunServer is like LastServer, for runs.
func (s *Store) lastRunServer(key Key, now mono.Time) (last UnresponsiveServer) {
	for _, m := range s.RunTable.index.Find(key.GUID, key.App) {
		r := m.State
		at, until := UnresponsiveServer{r.Server.ID, r.silentSince}, r.silentUntil
		if p := s.Lookup(key, r.Server.ID); p != nil {
			if p.State == Withdrawn {
				continue
			}
			at.Since, until = s.servers.unresponsiveSince(r.Server, now), p.Expires()
		}
		if at.Since != 0 && until > now && at.after(last) {
			last = at
		}
	}
	return last
}
