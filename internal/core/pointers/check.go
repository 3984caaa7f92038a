package pointers

import (
	"errors"
	"fmt"
	"maps"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Changes counts the changes after which Check may find something new.
func (s *Store) Changes() uint64 { return s.changes }

// Check verifies the invariants of the store, which doc.go lists.
func (s *Store) Check() error {
	for _, h := range s.expiries {
		if err := h.check(); err != nil {
			return err
		}
	}
	for _, t := range s.slices {
		if err := t.check(s); err != nil {
			return err
		}
	}
	return errors.Join(s.checkServers(), s.objects.check(), s.checkPointers(), s.expiries.check(), s.deadlines.check())
}

// checkPointers verifies each pointer, and counts all anew.
func (s *Store) checkPointers() error {
	counted := tally{self: s.self, peers: make(map[idspace.ID]load)}
	for _, sv := range s.servers { // unordered: a sum
		counted.server(sv, 1)
	}
	held, tombstones := make(map[*Server]int), make(map[*Server]int)
	for p := range s.All() {
		if err := s.checkPointer(p); err != nil {
			return err
		}
		counted.pointer(p, 1)
		if held[p.Server]++; p.State == Withdrawn {
			tombstones[p.Server]++
		}
	}
	for sv, n := range held { // unordered: any finding will do
		if sv.held != n || sv.tombstones != tombstones[sv] {
			return fmt.Errorf("pointers: server %s has %d, %d of them tombstones; counted %d, %d", sv.ID.Short(), n, tombstones[sv], sv.held, sv.tombstones)
		}
	}
	if counted.bytes != s.bytes || counted.others != s.others || counted.tombstones != s.tombstones || !maps.Equal(counted.peers, s.peers) {
		return fmt.Errorf("pointers: the store has %+v, counted %+v", counted, s.tally)
	}
	if !s.others.within(s.limits.total()) {
		return fmt.Errorf("pointers: of others %+v, beyond %+v", s.others, s.limits)
	}
	return nil
}

// checkPointer verifies that a pointer is the only one of its server, that its state fits the
// server's, and that each entry lists the placements that it should.
func (s *Store) checkPointer(p *Pointer) error {
	if s.Find(p.Key(), p.Server.ID) != p || s.servers[prefix(p.Server.ID)] != p.Server || p.timesReceived() == 0 {
		return fmt.Errorf("pointers: %v is misplaced", p)
	}
	if p.State == Live && !p.Server.Alive() {
		return fmt.Errorf("pointers: %v is live, its server was found dead", p)
	}
	salts := make(map[int]bool)
	for e := range p.entries() {
		guid, ok := e.slice.object(int32(e.index))
		if !ok || guid != p.GUID() || e.slice.header != p.Header() || e.slice.list != nil && salts[e.slice.Salt()] {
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

func (s *Store) checkServers() error {
	for id, sv := range s.servers { // unordered: any finding will do
		if prefix(sv.ID) != id || sv.held+len(sv.branches) == 0 || sv.Record == nil {
			return fmt.Errorf("pointers: server %s under %x with %d pointers", sv.ID.Short(), id, sv.held)
		}
		for name, h := range sv.headers { // unordered: any finding will do
			if h.name != name || h.pos == 0 || h.server != sv {
				return fmt.Errorf("pointers: server %s has a header under another name", sv.ID.Short())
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

// check verifies the digest of a branch, and that it knows its groups.
func (b *Branch) check() error {
	var sum wire.Sum
	headers := make(map[*Header]int)
	for i, g := range b.groups {
		if h := g.slice.header; h.renewable() {
			if headers[h]++; headers[h] == 1 {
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
	case b.Out == (b.pos != 0) || !b.Out && count == 0:
		return fmt.Errorf("pointers: branch of %s with %d pointers, out %v, scheduled at %d", b.Server.ID.Short(), count, b.Out, b.pos)
	}
	return nil
}
