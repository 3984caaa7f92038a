// Package window bounds how much is under way at once on paths of unknown capacity, as TCP's
// congestion window does. A Window doubles with each round trip until something is lost. From then
// on it grows by one per round trip, and shrinks with each loss.
//
// The package that has a window decides what is counted and what is a loss: routing counts
// requests of applications and shrinks the window when a node is busy, placement counts pointers
// and shrinks it when a neighbor does not answer, published counts objects and shrinks it when one
// was not placed.
//
// Invariant: 1 <= size <= most.
//
// Layer 0: imports no other package of the project.
package window

// Window is how much may be under way.
type Window struct {
	size, most float64
	steady     bool // it grows by one per round trip, and no longer doubles
}

// New returns a window that begins with the size first and never exceeds most, both at least 1.
func New(first, most int) Window {
	return Window{size: float64(first), most: float64(most)}
}

// Room returns how many more may leave while so many are under way.
func (w *Window) Room(underWay int) int { return max(int(w.size)-underWay, 0) }

// Size returns how many may be under way. Its fraction is progress towards one more.
func (w *Window) Size() float64 { return w.size }

// Steady reports whether the window grows by one per round trip only.
func (w *Window) Steady() bool { return w.steady }

// Came notes that n have arrived, and grows the window.
func (w *Window) Came(n int) {
	more := float64(n)
	if w.steady {
		more /= w.size
	}
	w.size = min(w.size+more, w.most)
}

// Cut reduces the window to a share of its size because something was lost. From now on it grows
// by one per round trip.
func (w *Window) Cut(share float64) {
	w.size = max(share*w.size, 1)
	w.StopDoubling()
}

// Limit reduces the window to n, which is at least 1, if it is larger.
func (w *Window) Limit(n int) { w.size = min(w.size, float64(n)) }

// StopDoubling lets the window grow by one per round trip from now on, as if something had been
// lost.
func (w *Window) StopDoubling() { w.steady = true }

// Restart lets the window double again with each round trip, from first or its size, whichever is
// larger. It is for a time when the last loss is long past.
func (w *Window) Restart(first int) {
	w.steady, w.size = false, min(max(w.size, float64(first)), w.most)
}
