package msgstream

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

func TestSlotsRemainForOthers(t *testing.T) {
	s, greedy, other := NewSlots(8), idspace.ID{1}, idspace.ID{2}
	for s.TryAcquire(greedy, "slow") {
	}
	if s.Used() != 4 || s.TryAcquire(greedy, "quick") || s.TryAcquire(other, "slow") {
		t.Errorf("one sender or application has more than half of the slots: %v, %v", s.bySender, s.byApp)
	}
	if !s.TryAcquire(other, "quick") {
		t.Fatal("no slot for another sender and application")
	}
	s.Release(other, "quick")
	for range 4 {
		s.Release(greedy, "slow")
	}
	if s.Used()+len(s.bySender)+len(s.byApp) > 0 {
		t.Errorf("after all releases: %d used, %v, %v", s.Used(), s.bySender, s.byApp)
	}
}
