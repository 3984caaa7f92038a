package window_test

import (
	"math"
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/window"
	"pgregory.net/rapid"
)

// round simulates one round trip in which a full window is sent and acknowledged.
func round(w *window.Window) {
	for range w.Available(0) {
		w.Acked(1)
	}
}

// The window doubles per round trip until the first loss, and then grows by one per round trip.
func TestSlowStartAndCongestionAvoidance(t *testing.T) {
	w := window.New(4, 100)
	for _, want := range []int{4, 8, 16, 32, 64, 100} {
		if got := w.Available(0); got != want || w.Steady() {
			t.Errorf("room for %d, want %d", got, want)
		}
		round(&w)
	}
	w.Cut(0.5)
	if got := w.Available(0); got != 50 || !w.Steady() {
		t.Errorf("after a loss there is room for %d, want half", got)
	}
	for range 20 {
		round(&w)
	}
	if got := w.Available(0); got < 69 || got > 70 {
		t.Errorf("20 round trips later there is room for %d, want one more for each", got)
	}
	w.Restart(8)
	round(&w)
	if w.Available(0) != 100 {
		t.Errorf("after Restart there is room for %d, want the maximum", w.Available(0))
	}
}

// Acknowledging several units in one call grows the window as separate calls would.
func TestGrowthWithCumulativeAck(t *testing.T) {
	w := window.New(4, 100)
	w.Acked(3)
	if w.Size() != 7 {
		t.Errorf("size %v", w.Size())
	}
	w.EndSlowStart()
	w.Acked(7)
	if w.Size() != 8 {
		t.Errorf("size %v after a full window was acknowledged, want 8", w.Size())
	}
}

// Room shrinks with the units in flight, and when Limit reduces the window.
func TestRoom(t *testing.T) {
	w := window.New(10, 100)
	if w.Available(4) != 6 || w.Available(10) != 0 || w.Available(11) != 0 {
		t.Errorf("room for %d, %d, %d", w.Available(4), w.Available(10), w.Available(11))
	}
	w.Limit(20)
	if w.Available(0) != 10 {
		t.Errorf("room is %d after a limit above the size, want 10", w.Available(0))
	}
	w.Limit(3)
	if w.Available(0) != 3 || w.Steady() {
		t.Errorf("room is %d after a limit below the size, want 3", w.Available(0))
	}
}

// No sequence of operations moves the size out of [1, maxSize].
func TestInvariants(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		maxSize := rapid.IntRange(1, 50).Draw(t, "max")
		w := window.New(rapid.IntRange(1, maxSize).Draw(t, "first"), maxSize)
		t.Repeat(map[string]func(*rapid.T){
			"came":          func(t *rapid.T) { w.Acked(rapid.IntRange(0, 100).Draw(t, "n")) },
			"cut":           func(t *rapid.T) { w.Cut(rapid.Float64Range(0, 1).Draw(t, "share")) },
			"limit":         func(t *rapid.T) { w.Limit(rapid.IntRange(1, 100).Draw(t, "n")) },
			"restart":       func(t *rapid.T) { w.Restart(rapid.IntRange(1, 100).Draw(t, "first")) },
			"stop doubling": func(*rapid.T) { w.EndSlowStart() },
			"": func(t *rapid.T) {
				if s := w.Size(); math.IsNaN(s) || s < 1 || s > float64(maxSize) || w.Available(0) < 1 {
					t.Fatalf("size %v of at most %d", s, maxSize)
				}
			},
		})
	})
}
