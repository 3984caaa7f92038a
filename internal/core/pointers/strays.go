package pointers

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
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

// overridden lists the objects of a run that were withdrawn by tombstones which this node has since
// deleted, while a source still included them. It takes 8 bytes for each.
type overridden struct {
	heads []uint64 // of the GUIDs, in ascending order
	upTo  Sequence // each tombstone had a higher one
}

// has reports whether an object stays withdrawn although a source with the header h includes it.
func (o overridden) has(guid idspace.ID, h *Header) bool {
	return keyrange.Heads(o.heads).Has(keyrange.Head(guid)) && !h.Withdraws() && !h.Sequence.Above(o.upTo)
}

// keepWithdrawn must precede the deletion of a tombstone. A restart of the server ends its
// tombstones early, before the stray copies have expired.
func (t *RunTable) keepWithdrawn(tombstone *Pointer) {
	key := tombstone.Key()
	heads := saltedHeads{space: *t.space, guid: key.GUID}
	for _, m := range t.index.Find(key.GUID, key.App) {
		p, o := m.State.pointer(&heads, m.Objects, m.Index), &m.State.overridden
		if p == nil || p.Server != tombstone.Server || p.State == Withdrawn {
			continue
		}
		if !tombstone.Sequence().Above(p.Sequence()) || !tombstone.Sequence().Above(o.upTo) {
			continue
		}
		if p.Sequence().Above(o.upTo) {
			*o = overridden{upTo: p.Sequence()}
		}
		at, _ := slices.BinarySearch(o.heads, keyrange.Head(key.GUID))
		o.heads = slices.Insert(o.heads, at, keyrange.Head(key.GUID))
	}
}
