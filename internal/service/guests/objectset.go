package guests

import (
	"cmp"
	"hash/maphash"
	"iter"
	"math"
	"slices"
	"sync"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

const (
	// numShards keeps a shard short enough for insertion in place: 610 entries for 10 million objects.
	numShards = 1 << 14
	// sweepChunk is the number of dropped objects that sweep collects before it withdraws them.
	sweepChunk = 100_000
	// The method inOrder scans the set up to maxScans times, for at least minWindow objects each.
	maxScans  = 16
	minWindow = 1 << 16
)

// Special values of entry.position.
const (
	unlisted = math.MaxUint32 - iota // a member that the current listing has not reached
	dropped                          // no longer a member, but not withdrawn yet
)

// An objectSet holds the objects of a delegation, in about 27 bytes each; a map would take up to
// twice that. A new listing updates the set in place, by mark and sweep, so there is never a second
// copy.
//
// The methods has and all may be called at any time. Calls of the others must not overlap.
type objectSet struct {
	seed   maphash.Seed
	listed uint32 // number of distinct objects in the latest listing

	mu     sync.Mutex         // held for writes to shards, and for reads by has and all
	shards [numShards][]entry // each sorted by ID
}

type entry struct {
	id       idspace.ID
	position uint32 // index in the latest listing, or unlisted, or dropped
}

func newObjectSet() *objectSet { return &objectSet{seed: maphash.MakeSeed()} }

// find returns the shard of id, and the index at which it is or belongs. The keyed hash keeps the
// shards balanced even if someone chooses the IDs.
func (s *objectSet) find(id idspace.ID) (shard *[]entry, i int, found bool) {
	shard = &s.shards[maphash.Bytes(s.seed, id[:])%numShards]
	i, found = slices.BinarySearchFunc(*shard, id, func(e entry, id idspace.ID) int { return idspace.Compare(e.id, id) })
	return shard, i, found
}

func (s *objectSet) has(id idspace.ID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	shard, i, found := s.find(id)
	return found && (*shard)[i].position != dropped
}

// replace makes list the set's members. Previous members that it omits are dropped when it ends. If
// list yields an error, replace returns it and drops nothing.
func (s *objectSet) replace(list iter.Seq2[idspace.ID, error]) error {
	s.listed = 0
	s.update(func(e *entry) {
		if e.position != dropped {
			e.position = unlisted
		}
	})
	for id, err := range list {
		if err != nil {
			return err
		}
		s.mark(id)
	}
	s.update(func(e *entry) {
		if e.position == unlisted {
			e.position = dropped
		}
	})
	return nil
}

// update calls f for every entry. It locks one shard at a time, so that lookups do not wait.
func (s *objectSet) update(f func(*entry)) {
	for _, shard := range &s.shards {
		s.mu.Lock()
		for i := range shard {
			f(&shard[i])
		}
		s.mu.Unlock()
	}
}

// mark gives id the next position, unless the current listing has already named it.
func (s *objectSet) mark(id idspace.ID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	shard, i, found := s.find(id)
	if !found {
		if len(*shard) == cap(*shard) {
			*shard = resized(*shard)
		}
		*shard = slices.Insert(*shard, i, entry{id, unlisted})
	}
	if e := &(*shard)[i]; e.position >= dropped {
		e.position = s.listed
		s.listed++
	}
}

// resized returns a copy of shard with a little spare capacity. Growth by append would leave up to
// half of the memory unused.
func resized(shard []entry) []entry {
	return append(slices.Grow([]entry(nil), len(shard)+len(shard)/16+1), shard...)
}

// sweep passes the dropped objects to withdraw in chunks, and returns the first error. It deletes
// the chunks that succeed, and keeps the others for the next sweep.
func (s *objectSet) sweep(withdraw func([]idspace.ID) error) (first error) {
	var chunk []idspace.ID
	start := 0
	for i, shard := range &s.shards {
		for _, e := range shard {
			if e.position == dropped {
				chunk = append(chunk, e.id)
			}
		}
		if len(chunk) >= sweepChunk || (len(chunk) > 0 && i == numShards-1) {
			err := withdraw(chunk)
			if err == nil {
				s.deleteDropped(s.shards[start : i+1])
			}
			first, chunk, start = cmp.Or(first, err), chunk[:0], i+1
		}
	}
	return first
}

func (s *objectSet) deleteDropped(shards [][]entry) {
	for i, shard := range shards {
		s.mu.Lock()
		shard = slices.DeleteFunc(shard, func(e entry) bool { return e.position == dropped })
		if len(shard) < cap(shard)*3/4 {
			shard = resized(shard)
		}
		shards[i] = shard
		s.mu.Unlock()
	}
}

// inOrder iterates over the objects of the latest listing, in its order. Each scan of the set
// collects one window of positions, which avoids a sorted copy.
func (s *objectSet) inOrder() iter.Seq[idspace.ID] {
	return func(yield func(idspace.ID) bool) {
		window := make([]idspace.ID, min(s.listed, max(minWindow, s.listed/maxScans+1)))
		for start := uint32(0); start < s.listed; start += uint32(len(window)) {
			window = window[:min(uint32(len(window)), s.listed-start)]
			for _, shard := range &s.shards {
				for i := range shard {
					if at := shard[i].position - start; at < uint32(len(window)) {
						window[at] = shard[i].id
					}
				}
			}
			for _, id := range window {
				if !yield(id) {
					return
				}
			}
		}
	}
}

// all iterates over the members in no particular order.
func (s *objectSet) all() iter.Seq[idspace.ID] {
	return func(yield func(idspace.ID) bool) {
		var shard []entry
		for i := range s.shards {
			s.mu.Lock()
			shard = append(shard[:0], s.shards[i]...)
			s.mu.Unlock()
			for _, e := range shard {
				if e.position != dropped && !yield(e.id) {
					return
				}
			}
		}
	}
}
