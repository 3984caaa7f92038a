package pointers

import (
	"cmp"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// A stray copy of an object is one that the offers of its run do not lead to. Nothing renews it, so
// it expires with the last lease token that its holder has received.

func (sv *Server) strayExpiry(now mono.Time) mono.Time {
	return now.Add(lease.PointerTTL(sv.SlowRate()) + lease.Period)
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

// maxOverrides limits the overrides of all runs, which no budget is charged for, to 1.5 MiB.
const maxOverrides = 1 << 16

// An override stands for a tombstone that this node has deleted while a source of a run still
// included its object.
type override struct {
	head     uint64 // of the object's first salted key
	sequence Sequence
}

func (r *Run) findOverride(head uint64) (at int, found bool) {
	return slices.BinarySearchFunc(r.overrides, head, func(o override, head uint64) int {
		return cmp.Compare(o.head, head)
	})
}

// isOverridden reports whether an object stays withdrawn although a source with the header h
// includes it.
func (r *Run) isOverridden(heads *saltedHeads, h *Header) bool {
	if len(r.overrides) == 0 || h.Withdraws() {
		return false
	}
	at, found := r.findOverride(heads.of(r, 0))
	return found && r.overrides[at].sequence.Above(h.Sequence)
}

// keepWithdrawn must precede the deletion of a tombstone. A restart of the server ends its
// tombstones early, before the stray copies have expired.
func (t *RunTable) keepWithdrawn(tombstone *Pointer) {
	key := tombstone.Key()
	heads := saltedHeads{space: *t.space, guid: key.GUID}
	for _, m := range t.index.Find(key.GUID, key.App) {
		r := m.State
		if r.Server != tombstone.Server || t.overrides == maxOverrides {
			continue
		}
		p := r.pointer(&heads, m.Objects, m.Index)
		if p == nil || p.State == Withdrawn || !tombstone.Sequence().Above(p.Sequence()) {
			continue
		}
		at, found := r.findOverride(heads.of(r, 0))
		if !found {
			r.overrides = slices.Insert(r.overrides, at, override{head: heads.of(r, 0)})
			t.overrides++
		}
		r.overrides[at].sequence = tombstone.Sequence()
	}
}
