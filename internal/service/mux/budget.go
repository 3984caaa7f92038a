package mux

import "sync/atomic"

// A Budget bounds the total growth of the receive windows of several sessions. A nil Budget sets no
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
