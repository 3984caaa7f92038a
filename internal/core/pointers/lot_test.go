package pointers_test

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// TestALotIsLetGoAsItsPointersAre takes pointers off one after the other: those that stay are still
// proven, and what is kept of the lot is not much more than four times as many.
func TestALotIsLetGoAsItsPointersAre(t *testing.T) {
	const objects = 300
	s := pointers.New(named("s0"), pointers.Limits{})
	rec, held := putBatch(t, s, 0, objects)
	before := s.Stats().Bytes
	for len(held) > 1 {
		i := len(held) * 7 / 11
		s.RemovePlacement(held[i].PlacementList()[0])
		held = append(held[:i], held[i+1:]...)
		demandSound(t, s)
		lot, _ := held[0].SliceUnder(0)
		if most := 5 * len(held) * 20; len(held) > 50 && lot.Len()*20 > most {
			t.Fatalf("a lot of %d items for %d pointers", lot.Len(), len(held))
		}
		for _, p := range held {
			proof, under := p.Proof()
			if d, err := pointers.OpenSingle(idspace.Hex, p.Record(), rec, uint32(under), proof); err != nil || d.Key() != p.Key() {
				t.Fatalf("%v reads %v: %v", p, d.Key(), err)
			}
		}
	}
	if after := s.Stats().Bytes; after > before/50 {
		t.Errorf("%d bytes of one of %d objects, which took %d", after, objects, before)
	}
}

// TestWhatIsForgottenHasItsNameStill: lots are cut as their pointers go, and whoever has one that
// went asks what it was.
func TestWhatIsForgottenHasItsNameStill(t *testing.T) {
	const objects = 300
	s := pointers.New(named("s0"), pointers.Limits{})
	held := make(map[pointers.Key]*pointers.Pointer)
	for _, d := range rooted(t, s, 0, objects, 2) {
		held[d.Key()] = s.Put(d, 1).Pointer
	}
	for salt := range 2 { // with the second they are forgotten
		for _, p := range held {
			for _, l := range p.PlacementList() {
				if l.Salt == salt {
					s.RemovePlacement(l)
				}
			}
		}
		demandSound(t, s)
	}
	if s.Len() > 0 {
		t.Fatalf("%d are left", s.Len())
	}
	for key, p := range held {
		if p.Key() != key || p.Server.ID != named("s1") || len(p.PlacementList()) > 0 {
			t.Fatalf("%v was %v", p, key)
		}
	}
}
