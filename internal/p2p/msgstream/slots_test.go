package msgstream

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

func TestSlotsRemainForOthers(t *testing.T) {
	s, greedy, other := NewSlots(8), idspace.ID{1}, idspace.ID{2}
	for s.TryAcquire(greedy, "slow") {
	}
	if s.Used() != 3 || s.TryAcquire(greedy, "quick") {
		t.Errorf("one sender has more than a third of the slots: %v", s.bySender)
	}
	if !s.TryAcquire(other, "slow") || s.TryAcquire(other, "slow") {
		t.Errorf("another sender does not get exactly the rest of the application's half: %v, %v", s.bySender, s.byApp)
	}
	s.Release(other, "slow")
	if !s.TryAcquire(other, "quick") {
		t.Fatal("no slot for another sender and application")
	}
	s.Release(other, "quick")
	for range 3 {
		s.Release(greedy, "slow")
	}
	if s.Used()+len(s.bySender)+len(s.byApp) > 0 {
		t.Errorf("after all releases: %d used, %v, %v", s.Used(), s.bySender, s.byApp)
	}
}
