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
	all := slices.Concat(h, more)
	slices.Sort(all)
	return slices.Compact(all)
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
