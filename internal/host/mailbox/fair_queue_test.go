package mailbox

import (
	"context"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/tapestry-dolr/tapestry/internal/wire"
)

func beaconOf(s *Flow, seq, size int) Frame {
	return Frame{Message: &wire.Beacon{Seq: uint64(seq)}, Size: size, Flow: s}
}

// hurried returns a context that has ended, so that nothing waits.
func hurried() context.Context {
	over, cancel := context.WithCancel(context.Background())
	cancel()
	return over
}

func TestAPeerWaitsForRoomAndNothingIsTooLarge(t *testing.T) {
	b, s := NewFairQueue(10), NewFlow(2, 100)
	put := func(size int) bool { return b.Put(hurried(), beaconOf(s, 0, size), 0) }
	finish := func() {
		a, _ := b.Take()
		b.Done(a, 0)
	}
	if !put(500) { // a single frame may have any size
		t.Fatal("refused")
	}
	if put(1) {
		t.Error("more bytes than there is room for")
	}
	finish()
	for i := range 3 {
		if put(50-25*i) != (i < 2) {
			t.Error("two frames have room, and the third has not")
		}
	}
	finish()
	finish()
	if !b.Idle(s) || b.Len() != 0 {
		t.Error("room was lost")
	}
}

// Peers that have filled the inbox together leave room for each other one.
func TestAFullInboxKeepsNobodyOut(t *testing.T) {
	b := NewFairQueue(10)
	for range 3 {
		s := NewFlow(5, 100)
		for b.Put(hurried(), beaconOf(s, 0, 1), 0) {
		}
	}
	quiet := NewFlow(5, 100)
	if !b.Put(hurried(), beaconOf(quiet, 0, 1), 0) {
		t.Error("a peer that has sent nothing is kept out")
	}
	if b.Put(hurried(), beaconOf(quiet, 0, 1), 0) || b.Len() > 10+3 {
		t.Errorf("%d frames wait, and there is still room", b.Len())
	}
}

// Peers that always have a frame waiting get the same time, whatever a frame of each costs. The
// frames of each come in order.
func TestPeersGetTheSameTimeWhateverTheirFramesCost(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		costs := rapid.SliceOfN(rapid.IntRange(1, 100), 2, 6).Draw(t, "ms")
		b := NewFairQueue(1000)
		shares, used, next := make([]*Flow, len(costs)), make([]int, len(costs)), make([]int, len(costs))
		for i := range shares {
			shares[i] = NewFlow(4, 1000)
		}
		sent := make([]int, len(costs))
		for range 2000 {
			for i, s := range shares {
				for b.Put(hurried(), beaconOf(s, sent[i], 1), 0) {
					sent[i]++
				}
			}
			a, _ := b.Take()
			i := slices.Index(shares, a.Flow)
			if seq := int(a.Message.(*wire.Beacon).Seq); seq != next[i] {
				t.Fatalf("frame %d of peer %d, want %d", seq, i, next[i])
			}
			next[i]++
			used[i] += costs[i]
			b.Done(a, time.Duration(costs[i])*time.Millisecond)
		}
		if most, least := slices.Max(used), slices.Min(used); most-least > slices.Max(costs) {
			t.Errorf("used %v ms", used)
		}
	})
}

// A peer that was quiet for long has saved no time, and one that was alone owes none.
func TestOnlyRecentTimeCounts(t *testing.T) {
	b, alone, quiet := NewFairQueue(1000), NewFlow(100, 1000), NewFlow(100, 1000)
	work := func() *Flow {
		a, _ := b.Take()
		b.Done(a, time.Millisecond)
		return a.Flow
	}
	for range 1000 {
		b.Put(hurried(), beaconOf(alone, 0, 1), 0)
		work()
	}
	turns := map[*Flow]int{}
	for range 50 {
		b.Put(hurried(), beaconOf(alone, 0, 1), 0)
		b.Put(hurried(), beaconOf(quiet, 0, 1), 0)
	}
	for range 20 {
		turns[work()]++
	}
	if turns[alone] < 9 || turns[quiet] < 9 {
		t.Errorf("%d and %d turns", turns[alone], turns[quiet])
	}
}

func TestCheckedSignaturesCountAsTime(t *testing.T) {
	b, costly, cheap := NewFairQueue(1000), NewFlow(100, 1000), NewFlow(100, 1000)
	for range 50 {
		b.Put(hurried(), beaconOf(costly, 0, 1), 9)
		b.Put(hurried(), beaconOf(cheap, 0, 1), 0)
	}
	turns := map[*Flow]int{}
	for range 40 {
		a, _ := b.Take()
		b.Done(a, checkCost)
		turns[a.Flow]++
	}
	if turns[costly] > 5 {
		t.Errorf("%d turns of 40 for the peer whose messages cost ten times as much", turns[costly])
	}
}

// A frame whose work is not done comes before the others of its peer, and after those of peers that
// have used less time.
func TestAnUnfinishedFrameGoesOnInItsTurn(t *testing.T) {
	b, busy, quiet := NewFairQueue(100), NewFlow(10, 1000), NewFlow(10, 1000)
	b.Put(hurried(), beaconOf(busy, 1, 1), 0)
	b.Put(hurried(), beaconOf(busy, 2, 1), 0)
	a, _ := b.Take()
	b.Put(hurried(), beaconOf(quiet, 3, 1), 0)
	b.Requeue(a, time.Millisecond)
	var order []uint64
	for {
		a, ok := b.Take()
		if !ok {
			break
		}
		order = append(order, a.Message.(*wire.Beacon).Seq)
		if a.Started && len(order) < 3 {
			b.Requeue(a, time.Millisecond)
			continue
		}
		b.Done(a, time.Millisecond)
	}
	if !slices.Equal(order, []uint64{3, 1, 1, 2}) || !b.Idle(busy) || !b.Idle(quiet) || b.Len() != 0 {
		t.Errorf("in the order %v, %d are left", order, b.Len())
	}
}
