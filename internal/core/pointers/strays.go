package pointers

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/keyrange"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// A stray copy of an object is one that the offers of its run do not lead to. Nothing renews it, so
// it expires with the last lease token that its holder has received.

func (sv *Server) strayExpiry(now mono.Time) mono.Time {
	return now.Add(lease.PointerLife(sv.SlowRate()) + lease.Period)
}

// ExpectStrays records that any object of sv may have stray copies from now on.
func (sv *Server) ExpectStrays(now mono.Time) {
	sv.straysUntil = max(sv.straysUntil, sv.strayExpiry(now))
}

// ExpectStrays records that the objects of r may have stray copies from now on.
func (r *Run) ExpectStrays(now mono.Time) {
	r.straysUntil = max(r.straysUntil, r.Server.strayExpiry(now))
}

// ExpectStrays records that objects of seg have left another place, whose holders do not confirm
// that.
func (s *Served) ExpectStrays(seg *Segment, now mono.Time) {
	if r := seg.State.Run; r != nil {
		r.ExpectStrays(now)
		s.runs.Wake(r)
	}
}

// StraysUntil returns when the last stray copy of an object of r expires.
func (r *Run) StraysUntil() mono.Time { return max(r.straysUntil, r.Server.straysUntil) }

// keepWithdrawn takes the object of a tombstone out of the older sources that still include it,
// before the tombstone is deleted. That happens early if the server restarts.
func (t *RunTable) keepWithdrawn(tombstone *Pointer) {
	key := tombstone.Key()
	heads := saltedHeads{space: *t.space, guid: key.GUID}
	for _, m := range t.index.Find(key.GUID, key.App) {
		if m.State.Server != tombstone.Server {
			continue
		}
		for _, src := range m.State.Sources {
			head := heads.of(m.State, src.Salt)
			if src.supplies(head) && !src.Header.Withdraws() && tombstone.Sequence().Above(src.Header.Sequence) {
				at, _ := slices.BinarySearch(src.withdrawn, head)
				src.withdrawn = slices.Insert(src.withdrawn, at, head)
				t.offers.charge(src, src.memory+removedSize)
			}
		}
	}
}

// supplies reports whether lookups get the object with the given key from src.
func (src *Source) supplies(head uint64) bool {
	return src.Includes(head) && !keyrange.Heads(src.withdrawn).Has(head)
}
