package mailbox

import (
	"context"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

func beaconOf(s *Flow, seq, size int) Frame {
	return Frame{Message: &wire.Beacon{Seq: uint64(seq)}, Size: size, Flow: s}
}

// canceled is a canceled context, with which Put fails instead of blocking.
var canceled = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

func TestFairQueueFlowLimits(t *testing.T) {
	b, s := NewFairQueue(10), NewFlow(2, 100)
	put := func(size int) bool { return b.Put(canceled, beaconOf(s, 0, size), 0) }
	finish := func() {
		a, _ := b.Take()
		b.Done(a, 0)
	}
	if !put(500) { // An empty flow accepts a frame of any size.
		t.Fatal("refused")
	}
	if put(1) {
		t.Error("a frame beyond the byte limit was accepted")
	}
	finish()
	for i := range 3 {
		if put(50-25*i) != (i < 2) {
			t.Error("want two frames accepted and the third rejected")
		}
	}
	finish()
	finish()
	if !b.Idle(s) || b.Len() != 0 {
		t.Error("capacity was not released")
	}
}

// Even when other flows have filled the queue, an empty flow accepts one frame.
func TestFairQueueFullAcceptsIdleFlow(t *testing.T) {
	b := NewFairQueue(10)
	for range 3 {
		s := NewFlow(5, 100)
		for b.Put(canceled, beaconOf(s, 0, 1), 0) {
		}
	}
	quiet := NewFlow(5, 100)
	if !b.Put(canceled, beaconOf(quiet, 0, 1), 0) {
		t.Error("the first frame of an idle flow was rejected")
	}
	if b.Put(canceled, beaconOf(quiet, 0, 1), 0) || b.Len() > 10+3 {
		t.Errorf("%d frames are queued and the limit is not enforced", b.Len())
	}
}

// Backlogged flows get equal processing time, whatever their frames cost. Each flow's frames are
// delivered in order.
func TestFairQueueSharesTimeEqually(t *testing.T) {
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
				for b.Put(canceled, beaconOf(s, sent[i], 1), 0) {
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

// A flow earns no credit while it is idle, and no debt while it is the only active flow.
func TestFairQueueIgnoresOldUsage(t *testing.T) {
	b, alone, quiet := NewFairQueue(1000), NewFlow(100, 1000), NewFlow(100, 1000)
	work := func() *Flow {
		a, _ := b.Take()
		b.Done(a, time.Millisecond)
		return a.Flow
	}
	for range 1000 {
		b.Put(canceled, beaconOf(alone, 0, 1), 0)
		work()
	}
	turns := map[*Flow]int{}
	for range 50 {
		b.Put(canceled, beaconOf(alone, 0, 1), 0)
		b.Put(canceled, beaconOf(quiet, 0, 1), 0)
	}
	for range 20 {
		turns[work()]++
	}
	if turns[alone] < 9 || turns[quiet] < 9 {
		t.Errorf("%d and %d turns", turns[alone], turns[quiet])
	}
}

func TestFairQueueChargesSignatureChecks(t *testing.T) {
	b, costly, cheap := NewFairQueue(1000), NewFlow(100, 1000), NewFlow(100, 1000)
	for range 50 {
		b.Put(canceled, beaconOf(costly, 0, 1), 9)
		b.Put(canceled, beaconOf(cheap, 0, 1), 0)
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

// A requeued frame is taken before the other frames of its flow, but after the frames of flows that
// have used less time.
func TestFairQueueRequeueOrder(t *testing.T) {
	b, busy, quiet := NewFairQueue(100), NewFlow(10, 1000), NewFlow(10, 1000)
	b.Put(canceled, beaconOf(busy, 1, 1), 0)
	b.Put(canceled, beaconOf(busy, 2, 1), 0)
	a, _ := b.Take()
	b.Put(canceled, beaconOf(quiet, 3, 1), 0)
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
		t.Errorf("order %v with %d frames left, want [3 1 1 2] and none", order, b.Len())
	}
}

// A flow that is never empty reuses its slice, and moves its frames only when that is full.
func TestFlowReusesSpace(t *testing.T) {
	const backlog = 4
	s, next := &Flow{queue: make([]Frame, 0, 2*backlog)}, 0
	moves := 0
	for i := range 1000 {
		before := s.next
		s.push(Frame{Size: i})
		if s.next < before {
			moves++
		}
		if i < backlog {
			continue
		}
		if got := s.pop().Size; got != next {
			t.Fatalf("popped frame %d, want %d", got, next)
		}
		next++
	}
	if cap(s.queue) != 2*backlog || moves > 1000/backlog {
		t.Errorf("capacity %d after %d moves", cap(s.queue), moves)
	}
}
