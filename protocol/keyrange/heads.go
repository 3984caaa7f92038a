package keyrange

import "slices"

// Heads is an immutable set of single keys: their heads, in ascending order.
type Heads []uint64

// Has reports whether head is in the set.
func (h Heads) Has(head uint64) bool {
	_, found := slices.BinarySearch(h, head)
	return found
}

// With returns h and the given heads, which may be in any order.
func (h Heads) With(more []uint64) Heads {
	if len(more) == 0 {
		return h
	}
	if !slices.IsSorted(more) {
		more = slices.Clone(more)
		slices.Sort(more)
	}
	all := make(Heads, 0, len(h)+len(more))
	for _, head := range more {
		for len(h) > 0 && h[0] < head {
			all, h = append(all, h[0]), h[1:]
		}
		all = append(all, head)
	}
	return slices.Compact(append(all, h...))
}

// Filter returns the heads that satisfy keep. If all do, the result shares the memory of h.
func (h Heads) Filter(keep func(uint64) bool) Heads {
	drop := func(head uint64) bool { return !keep(head) }
	if !slices.ContainsFunc(h, drop) {
		return h
	}
	return append(Heads(nil), slices.DeleteFunc(slices.Clone(h), drop)...)
}

// Sum returns a checksum of the set. Heads are hashes, so their sum modulo 2^64 suffices.
func (h Heads) Sum() (sum uint64) {
	for _, head := range h {
		sum += head
	}
	return sum
}
