package fanout

import (
	"iter"
	"slices"
)

// A span is the sequence numbers from lo up to, but excluding, hi.
type span struct{ lo, hi uint64 }

// spans is an immutable set of sequence numbers. Its runs are ascending, and neither empty nor
// adjacent.
type spans []span

func between(lo, hi uint64) spans {
	if lo >= hi {
		return nil
	}
	return spans{{lo, hi}}
}

func only(seq uint64) spans { return between(seq, seq+1) }

// when returns s if yes is set, and otherwise the empty set.
func (s spans) when(yes bool) spans {
	if yes {
		return s
	}
	return nil
}

func (s spans) has(seq uint64) bool {
	return slices.ContainsFunc(s, func(r span) bool { return r.lo <= seq && seq < r.hi })
}

func (s spans) count() (n uint64) {
	for _, r := range s {
		n += r.hi - r.lo
	}
	return n
}

func (s spans) plus(other spans) (sum spans) {
	for len(s)+len(other) > 0 {
		if len(s) == 0 || (len(other) > 0 && other[0].lo < s[0].lo) {
			s, other = other, s
		}
		if last := len(sum) - 1; last >= 0 && s[0].lo <= sum[last].hi {
			sum[last].hi = max(sum[last].hi, s[0].hi)
		} else {
			sum = append(sum, s[0])
		}
		s = s[1:]
	}
	return sum
}

func (s spans) minus(other spans) (rest spans) {
	for _, r := range s {
		for len(other) > 0 && other[0].hi <= r.lo {
			other = other[1:]
		}
		for i := 0; i < len(other) && other[i].lo < r.hi; i++ {
			rest = append(rest, between(r.lo, other[i].lo)...)
			r.lo = other[i].hi
		}
		rest = append(rest, between(r.lo, r.hi)...)
	}
	return rest
}

func (s spans) intersect(other spans) spans { return s.minus(s.minus(other)) }

// newest returns the highest n numbers, in at most maxRuns runs.
func (s spans) newest(n uint64) spans {
	s = s[max(len(s)-maxRuns, 0):]
	for i, r := range slices.Backward(s) {
		if r.hi-r.lo >= n {
			return between(r.hi-n, r.hi).plus(s[i+1:])
		}
		n -= r.hi - r.lo
	}
	return s
}

// covered returns a superset of s that has at most the given number of runs.
func (s spans) covered(runs int) spans {
	if extra := len(s) - runs; extra > 0 {
		return s.plus(between(s[0].lo, s[extra].hi))
	}
	return s
}

func (s spans) all() iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		for _, r := range s {
			for seq := r.lo; seq < r.hi; seq++ {
				if !yield(seq) {
					return
				}
			}
		}
	}
}

// maxRuns is the number of runs in a set that a node sends. With anyCount, newest limits only that.
const maxRuns, anyCount = 16, 1 << 62

// pack returns the differences between the consecutive bounds of s.
func (s spans) pack() (deltas []uint64) {
	var at uint64
	for _, r := range s {
		deltas, at = append(deltas, r.lo-at, r.hi-r.lo), r.hi
	}
	return deltas
}

// unpackSpans is the inverse of pack, for deltas that package wire has checked.
func unpackSpans(deltas []uint64) (s spans) {
	var at uint64
	for i := 0; i+1 < len(deltas); i += 2 {
		lo := at + deltas[i]
		at = lo + deltas[i+1]
		s = s.plus(between(lo, at))
	}
	return s
}
