package pointers

import (
	"errors"
	"fmt"
	"maps"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Changes returns a counter that increases whenever the store is modified. Callers can skip Check
// while the counter is unchanged.
func (s *Store) Changes() uint64 {
	return s.changes + s.servers.changes + s.Branches.changes + s.Batches.changes + s.RunTable.changes
}

// Check verifies the invariants listed in the package documentation.
func (s *Store) Check() error {
	if err := s.Batches.check(); err != nil {
		return err
	}
	if err := s.RunTable.check(); err != nil {
		return err
	}
	return errors.Join(s.servers.check(), s.objects.check(), s.checkPointers(), s.Branches.deadlines.check())
}

func (bt *BatchTable) check() error {
	for _, h := range bt.expiries {
		if err := h.check(); err != nil {
			return err
		}
	}
	for _, t := range bt.slices {
		if err := bt.checkSlice(t); err != nil {
			return err
		}
	}
	return bt.expiries.check()
}

func (t *RunTable) check() error {
	for _, r := range t.all {
		if err := t.checkRun(r); err != nil {
			return err
		}
	}
	return errors.Join(t.all.check(), t.index.Check(), t.own.Check())
}

// checkPointers verifies every pointer, and compares the store's counters with a recount.
func (s *Store) checkPointers() error {
	counted := newTally(s.self)
	for _, sv := range s.servers.byRef { // unordered: addition is commutative
		counted.server(sv, 1)
	}
	for _, r := range s.RunTable.all {
		counted.run(r, 1)
	}
	held, tombstones, memory := make(map[*Server]int), make(map[*Server]int), make(map[*Server]int)
	for p := range s.All() {
		if err := s.checkPointer(p); err != nil {
			return err
		}
		used := counted.pointer(p, 1)
		held[p.Server]++
		if p.State == Withdrawn {
			tombstones[p.Server]++
		} else {
			memory[p.Server] += used.memory
		}
	}
	for sv, n := range held { // unordered: any error may be returned
		if sv.held != n || sv.tombstones != tombstones[sv] || sv.memory != memory[sv] {
			return fmt.Errorf("pointers: server %s has %d pointers and %d tombstones, but its counters say %d and %d", sv.ID.Short(), n, tombstones[sv], sv.held, sv.tombstones)
		}
	}
	return s.quota.check(counted)
}

// check compares the tally with a recount, and with the limits.
func (q *quota) check(counted tally) error {
	if counted.bytes != q.bytes || counted.others != q.others || counted.tombstones != q.tombstones ||
		counted.ownTombstones != q.ownTombstones || !maps.Equal(counted.peers, q.peers) {
		return fmt.Errorf("pointers: recount is %+v, but the tally is %+v", counted, q.tally)
	}
	if counted.reserve.used != q.reserve.used || !maps.Equal(counted.reserve.peers, q.reserve.peers) {
		return fmt.Errorf("pointers: recount of the reserve is %+v, but its tally is %+v", counted.reserve, q.reserve)
	}
	if !q.limited().within(q.limits.total()) {
		return fmt.Errorf("pointers: load of other servers %+v exceeds the limits %+v", q.others, q.limits)
	}
	return nil
}

// checkPointer verifies that p is the only pointer for its key and server, and is not live if its
// server is dead. It also verifies that each placement of p is stored in the sliceEntry for the
// placement's salt.
func (s *Store) checkPointer(p *Pointer) error {
	if s.Find(p.Key(), p.Server.ID) != p || s.servers.at(p.Server.ID) != p.Server || p.numIncoming() == 0 {
		return fmt.Errorf("pointers: %v is misplaced", p)
	}
	if p.State == Live && !p.Server.Alive() {
		return fmt.Errorf("pointers: %v is live although its server was found dead", p)
	}
	salts := make(map[int]bool)
	for e := range p.entries() {
		guid, ok := e.slice.object(int32(e.index))
		sameRecord := ok && guid == p.GUID() && e.slice.header == p.Header()
		repeatsSalt := e.slice.list != nil && salts[e.slice.Salt()]
		if !sameRecord || repeatsSalt {
			return fmt.Errorf("pointers: %v is misplaced in a batch slice", p)
		}
		if e.slice.list != nil {
			salts[e.slice.Salt()] = true
		}
		for _, l := range e.places {
			if p.entryFor(l.Salt) != e {
				return fmt.Errorf("pointers: %v lists a placement in the entry of another salt", p)
			}
		}
	}
	return nil
}

func (t *serverTable) check() error {
	for id, sv := range t.byRef { // unordered: any error may be returned
		if wire.ServerRefTo(sv.ID) != id || sv.unused() || sv.Record == nil {
			return fmt.Errorf("pointers: server %s under %x with %d pointers", sv.ID.Short(), id, sv.held)
		}
		for name, h := range sv.headers { // unordered: any error may be returned
			if h.name != name || h.pos == 0 || h.server != sv {
				return fmt.Errorf("pointers: server %s has a header that is misindexed or unscheduled", sv.ID.Short())
			}
		}
		for _, b := range sv.branches {
			if err := b.check(); err != nil {
				return err
			}
		}
	}
	return nil
}

// check verifies the digest of b, the indexes that link b and its groups, and that only an incoming
// branch has a deadline scheduled.
func (b *Branch) check() error {
	if b.Copy.OfRuns() {
		return b.checkSources()
	}
	var sum wire.Sum
	headers := make(map[*Header]int)
	for i, g := range b.groups {
		if h := g.slice.header; h.renewable() {
			headers[h]++
			if headers[h] == 1 {
				sum = sum.Plus(h.term())
			}
		}
		if g.places[g.place].branch != b || int(g.onBranch[g.place]) != i || g.Server != b.Server {
			return fmt.Errorf("pointers: a group is misplaced on a branch of %s", b.Server.ID.Short())
		}
	}
	count := 0
	for l := range b.All() {
		count++
		sum = sum.Plus(l.term(l.Salt, l.Roots))
	}
	switch {
	case count != b.len || sum != b.sum || !maps.Equal(headers, b.headers):
		return fmt.Errorf("pointers: digest of a branch of %s is wrong", b.Server.ID.Short())
	case b.Out == (b.pos != 0) || (!b.Out && count == 0):
		return fmt.Errorf("pointers: branch of %s with %d pointers, out %v, scheduled at %d", b.Server.ID.Short(), count, b.Out, b.pos)
	}
	return nil
}

// checkSources verifies the sources and the digest of a branch of runs.
func (b *Branch) checkSources() error {
	var counted Branch
	for i, src := range b.sources {
		counted.countOffer(src.Offer, 1)
		if src.inBranch != i || src.Run.Source(b.Peer, b.Copy, src.Salt) != src {
			return fmt.Errorf("pointers: a source is misplaced on a branch of %s", b.Server.ID.Short())
		}
	}
	if !b.Out && (b.len == 0 || b.pos == 0 || counted.len != b.len || counted.sum != b.sum) {
		return fmt.Errorf("pointers: a branch of %s with %d sources is miscounted or unscheduled", b.Server.ID.Short(), counted.len)
	}
	return nil
}

// checkRun verifies that r is registered, and the capacity that it uses.
func (t *RunTable) checkRun(r *Run) error {
	if used := loadOfSlices(r.Slices()); !r.used.within(used) || r.used.memory != used.memory {
		return fmt.Errorf("pointers: a run uses %+v, but its counter says %+v", used, r.used)
	}
	if t.Find(r.Server, r.Record) != r || t.servers.at(r.Server.ID) != r.Server {
		return fmt.Errorf("pointers: a run of %s is not registered", r.Server.ID.Short())
	}
	return nil
}
