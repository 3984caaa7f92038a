package mux

import "sync/atomic"

const (
	// initialWindow is the size at which a receive window and a send buffer start.
	initialWindow = 64 << 10
	maxWindow     = 16 << 20
	// maxGrowth bounds the total growth of a session's buffers, and so the memory that one peer can
	// occupy. A buffer below fairWindow may grow regardless, within Config.Budget.
	maxGrowth  = 64 << 20
	fairWindow = 256 << 10
)

// grow doubles the limit of a buffer, and reports whether the bounds allow that.
func (s *Session) grow(limit *int) bool {
	overFairShare := *limit >= fairWindow && s.growth >= maxGrowth
	if *limit >= maxWindow || overFairShare || !s.cfg.Budget.take(*limit) {
		return false
	}
	s.growth += *limit
	*limit *= 2
	return true
}

// shrink undoes the growth of the limit of an empty buffer.
func (s *Session) shrink(limit *int) {
	s.cfg.Budget.give(*limit - initialWindow)
	s.growth -= *limit - initialWindow
	*limit = initialWindow
}

// A Budget bounds the total growth of the buffers of several sessions. A nil Budget sets no
// bound. It is safe for concurrent use.
type Budget struct{ left atomic.Int64 }

// NewBudget returns a budget of the given number of bytes.
func NewBudget(bytes int) *Budget {
	b := new(Budget)
	b.give(bytes)
	return b
}

// take reserves n bytes, if that many are left.
func (b *Budget) take(n int) bool {
	if b == nil || b.left.Add(-int64(n)) >= 0 {
		return true
	}
	b.give(n)
	return false
}

func (b *Budget) give(n int) {
	if b != nil {
		b.left.Add(int64(n))
	}
}
