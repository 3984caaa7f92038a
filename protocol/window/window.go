// Package window implements a congestion window like TCP's, which limits the work in flight on
// paths of unknown capacity. A Window starts in slow start, where it doubles with each round trip.
// After the first loss it switches to congestion avoidance: it grows by one per round trip, and
// shrinks with each loss.
//
// The caller defines the unit and what counts as a loss:
//   - package routing counts application requests, and a loss is a "busy" refusal;
//   - package placement counts pointers, and a loss is a confirmation timeout;
//   - package foreach counts objects, and a loss is a failed placement.
//
// Invariant: 1 <= size <= maxSize.
package window

// Window is a congestion window: the number of units that may be in flight.
type Window struct {
	size, maxSize float64
	steady        bool // in congestion avoidance, as opposed to slow start
}

// New returns a window in slow start with the given initial and maximum sizes, which must both be
// at least 1.
func New(initial, maxSize int) Window {
	return Window{size: float64(initial), maxSize: float64(maxSize)}
}

// Available returns how many more units may be sent while inFlight are outstanding.
func (w *Window) Available(inFlight int) int { return max(int(w.size)-inFlight, 0) }

// Size returns the window size. The fractional part is the progress toward the next increment.
func (w *Window) Size() float64 { return w.size }

// Steady reports whether the window is in congestion avoidance, where it grows by one per round
// trip.
func (w *Window) Steady() bool { return w.steady }

// Acked records that n units were acknowledged, and grows the window.
func (w *Window) Acked(n int) {
	growth := float64(n)
	if w.steady {
		growth /= w.size
	}
	w.size = min(w.size+growth, w.maxSize)
}

// Cut handles a loss: it multiplies the window size by factor and ends slow start.
func (w *Window) Cut(factor float64) {
	w.size = max(factor*w.size, 1)
	w.EndSlowStart()
}

// Limit reduces the window size to n if it is larger. n must be at least 1.
func (w *Window) Limit(n int) { w.size = min(w.size, float64(n)) }

// EndSlowStart ends slow start without shrinking the window.
func (w *Window) EndSlowStart() { w.steady = true }

// Restart re-enters slow start, with a size of at least initial. Use it when the last loss is too
// old to say anything about the current capacity.
func (w *Window) Restart(initial int) {
	w.steady, w.size = false, min(max(w.size, float64(initial)), w.maxSize)
}
