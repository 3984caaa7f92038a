package guests

import (
	"cmp"
	"iter"
	"math"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/feature/hosted"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

const (
	// sweepChunk is the number of dropped objects that sweep collects before it withdraws them.
	sweepChunk = 100_000
	// The method inOrder scans the set up to maxScans times, for at least minWindow objects each.
	maxScans  = 16
	minWindow = 1 << 16
)

// Special positions.
const (
	unlisted = math.MaxUint32 - iota // a member that the current listing has not reached
	dropped                          // no longer a member, but not withdrawn yet
)

// An objectSet holds the objects of a delegation, in about 27 bytes each. A new listing updates the
// set in place, by mark and sweep, so there is never a second copy.
//
// The methods has and all may be called at any time. Calls of the others must not overlap.
type objectSet struct {
	listed    uint32             // number of distinct objects in the latest listing
	positions hosted.Set[uint32] // the index in that listing, or unlisted, or dropped
}

func (s *objectSet) has(id idspace.ID) bool {
	position, found := s.positions.Get(id)
	return found && position != dropped
}

// replace makes list the set's members. Previous members that it omits are dropped when it ends. If
// list yields an error, replace returns it and drops nothing.
func (s *objectSet) replace(list iter.Seq2[idspace.ID, error]) error {
	s.listed = 0
	s.positions.Update(func(position uint32) uint32 {
		if position == dropped {
			return dropped
		}
		return unlisted
	})
	for id, err := range list {
		if err != nil {
			return err
		}
		if position, found := s.positions.Get(id); !found || position >= dropped {
			s.positions.Put(id, s.listed)
			s.listed++
		}
	}
	s.positions.Update(func(position uint32) uint32 { return min(position, dropped) })
	return nil
}

// sweep passes the dropped objects to withdraw in chunks, and returns the first error. It deletes
// the chunks that succeed, and keeps the others for the next sweep.
func (s *objectSet) sweep(withdraw func([]idspace.ID) error) (first error) {
	var chunk []idspace.ID
	flush := func() {
		err := withdraw(chunk)
		if err == nil {
			for _, id := range slices.Backward(chunk) { // This order moves the fewest entries.
				s.positions.Delete(id)
			}
		}
		first, chunk = cmp.Or(first, err), chunk[:0]
	}
	for id, position := range s.positions.All() {
		if position == dropped {
			chunk = append(chunk, id)
		}
		if len(chunk) == sweepChunk {
			flush()
		}
	}
	if len(chunk) > 0 {
		flush()
	}
	return first
}

// inOrder iterates over the objects of the latest listing, in its order. Each scan of the set
// collects one window of positions, which avoids a sorted copy.
func (s *objectSet) inOrder() iter.Seq[idspace.ID] {
	return func(yield func(idspace.ID) bool) {
		window := make([]idspace.ID, min(s.listed, max(minWindow, s.listed/maxScans+1)))
		for start := uint32(0); start < s.listed; start += uint32(len(window)) {
			window = window[:min(uint32(len(window)), s.listed-start)]
			for id, position := range s.positions.All() {
				if at := position - start; at < uint32(len(window)) {
					window[at] = id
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

// all iterates over the members.
func (s *objectSet) all() iter.Seq[idspace.ID] {
	return func(yield func(idspace.ID) bool) {
		for id, position := range s.positions.All() {
			if position != dropped && !yield(id) {
				return
			}
		}
	}
}
