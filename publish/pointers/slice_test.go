package pointers_test

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// TestSliceShrinksAsPointersAreRemoved removes the pointers of a batch one by one. The remaining
// pointers must keep valid proofs, and their BatchSlice must be compacted to at most five items
// (GUIDs or hashes) per pointer.
func TestSliceShrinksAsPointersAreRemoved(t *testing.T) {
	const objects = 300
	s := pointers.New(named("s0"), pointers.Limits{})
	rec, held := putBatch(t, s, 0, objects)
	before := s.Stats().Bytes
	for len(held) > 1 {
		i := len(held) * 7 / 11
		s.RemovePlacement(held[i].PlacementList()[0])
		held = append(held[:i], held[i+1:]...)
		mustCheck(t, s)
		slice, _ := held[0].SliceForSalt(0)
		if limit := 5 * len(held) * 20; len(held) > 50 && slice.Len()*20 > limit {
			t.Fatalf("a slice of %d items for %d pointers", slice.Len(), len(held))
		}
		for _, p := range held {
			proof, under := p.Proof()
			if d, err := pointers.OpenSingle(idspace.Hex, p.Record(), rec, uint32(under), proof); err != nil || d.Key() != p.Key() {
				t.Fatalf("proof of %v opens as %v: %v", p, d.Key(), err)
			}
		}
	}
	if after := s.Stats().Bytes; after > before/50 {
		t.Errorf("the last pointer takes %d bytes; all %d took %d", after, objects, before)
	}
}

// TestDeletedPointerKeepsKey checks that a deleted pointer still reports its key and server after
// its slice has been compacted.
func TestDeletedPointerKeepsKey(t *testing.T) {
	const objects = 300
	s := pointers.New(named("s0"), pointers.Limits{})
	held := make(map[pointers.Key]*pointers.Pointer)
	for _, d := range saltedBatchDeposits(t, s, 0, objects, 2) {
		held[d.Key()] = s.Put(d, 1).Pointer
	}
	// Removing the second salt's placement deletes the pointer.
	for salt := range 2 {
		for _, p := range held {
			for _, l := range p.PlacementList() {
				if l.Salt == salt {
					s.RemovePlacement(l)
				}
			}
		}
		mustCheck(t, s)
	}
	if s.Len() > 0 {
		t.Fatalf("%d are left", s.Len())
	}
	for key, p := range held {
		if p.Key() != key || p.Server.ID != named("s1") || len(p.PlacementList()) > 0 {
			t.Fatalf("deleted pointer is %v, want key %v", p, key)
		}
	}
}
