// Package keyrange describes the sets of keys that are routed to one node
// (docs/protocol/runs.md).
//
// Surrogate routing decides digit by digit, and skips the digits in which the nodes do not differ.
// The keys of a node may therefore consist of thousands of intervals. A [Range] is a decision tree
// with a mask of digits on each edge, and describes them in a few bytes. It considers only the
// first 16 hex digits of a key, its [Head].
package keyrange

import (
	"encoding/binary"
	"errors"
	"math/bits"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// A Range is a set of keys, in its wire format: the number of edges, and for each edge a mask of
// two bytes and the Range of the following digits. Equal sets have equal values.
type Range string

// The empty range, and the range of all keys.
const (
	None Range = ""
	All  Range = "\x00"
)

const (
	radix     = 16
	digitBits = 4
	headBits  = 64
	levels    = headBits / digitBits
)

// Head returns the part of a key that ranges consider.
func Head(key idspace.ID) uint64 { return binary.BigEndian.Uint64(key[:]) }

// children holds, for each value of a digit, the Range of the following digits.
type children [radix]Range

// size returns the length of the tree with which r begins.
func (r Range) size() int {
	size := 1
	for range r[0] {
		size += 2 + r[size+2:].size()
	}
	return size
}

func (r Range) mask() uint16 { return uint16(r[0])<<8 | uint16(r[1]) }

// edges yields the edges of a range other than None.
func (r Range) edges(yield func(mask uint16, child Range) bool) {
	for rest := r[1:]; rest != ""; {
		end := 2 + rest[2:].size()
		if !yield(rest.mask(), rest[2:end]) {
			return
		}
		rest = rest[end:]
	}
}

func (c *children) set(mask uint16, child Range) {
	for d := range c {
		if mask&(1<<d) != 0 {
			c[d] = child
		}
	}
}

func (r Range) split() (c children) {
	if r == None || r == All {
		c.set(1<<radix-1, r)
		return c
	}
	for mask, child := range r.edges {
		c.set(mask, child)
	}
	return c
}

// join is the inverse of split. It orders the edges by their lowest digits.
func (c *children) join() Range {
	packed := make([]byte, 1, 64)
	var done uint16
	for d, child := range c {
		if child == None || done&(1<<d) != 0 {
			continue
		}
		var mask uint16
		for o := d; o < radix; o++ {
			if c[o] == child {
				mask |= 1 << o
			}
		}
		if mask == 1<<radix-1 && child == All {
			return All
		}
		done |= mask
		packed[0]++
		packed = append(binary.BigEndian.AppendUint16(packed, mask), child...)
	}
	if done == 0 {
		return None
	}
	return Range(packed)
}

// combine applies op to the children of a and b, once for each distinct pair.
func combine(a, b Range, op func(a, b Range) Range) Range {
	var result children
	as, bs := a.split(), b.split()
	for d := range result {
		same := 0
		for as[same] != as[d] || bs[same] != bs[d] {
			same++
		}
		if same < d {
			result[d] = result[same]
		} else {
			result[d] = op(as[d], bs[d])
		}
	}
	return result.join()
}

// Union returns the keys that are in r or o.
func (r Range) Union(o Range) Range {
	switch {
	case r == o || r == All || o == None:
		return r
	case o == All || r == None:
		return o
	}
	return combine(r, o, Range.Union)
}

// Intersect returns the keys that are in both r and o.
func (r Range) Intersect(o Range) Range {
	switch {
	case r == o || r == None || o == All:
		return r
	case o == None || r == All:
		return o
	}
	return combine(r, o, Range.Intersect)
}

// Minus returns the keys of r that are not in o.
func (r Range) Minus(o Range) Range {
	switch {
	case r == o || r == None || o == All:
		return None
	case o == None:
		return r
	}
	return combine(r, o, Range.Minus)
}

// Covers reports whether r has all keys of o.
func (r Range) Covers(o Range) bool { return o.Minus(r) == None }

// Has reports whether r has the keys with the given head.
func (r Range) Has(head uint64) bool {
	some, _ := r.HasPrefix(head, headBits)
	return some
}

// HasPrefix reports whether r has some, or all, of the keys that share their first bits with head.
func (r Range) HasPrefix(head uint64, bits int) (some, all bool) {
	if r == None || r == All || bits <= 0 {
		return r != None, r == All
	}
	digits := digitsOf(head, bits)
	left := digits
	for mask, child := range r.edges {
		if mask&digits == 0 {
			continue
		}
		childSome, childAll := child.HasPrefix(head<<digitBits, bits-digitBits)
		some = some || childSome
		if childAll {
			left &^= mask
		}
	}
	return some, left == 0
}

// digitsOf returns the mask of the digits that share their first bits with head.
func digitsOf(head uint64, bits int) uint16 {
	count := uint64(1) << max(digitBits-bits, 0)
	return uint16((uint64(1)<<count - 1) << (head >> (headBits - digitBits) &^ (count - 1)))
}

// Prefix returns the keys that share their first digits with key.
func Prefix(space idspace.Space, key idspace.ID, digits int) Range {
	lo, hi := space.Arc(key, digits)
	masks := make([]uint16, 0, levels)
	fixed := min(bits.LeadingZeros64(Head(lo)^Head(hi)), headBits)
	for at := 0; at < fixed; at += digitBits {
		masks = append(masks, digitsOf(Head(key)<<at, fixed-at))
	}
	return box(masks)
}

// box returns the keys whose digits are in the masks of their levels.
func box(masks []uint16) Range {
	r := All
	for _, mask := range slices.Backward(masks) {
		var c children
		c.set(mask, r)
		r = c.join()
	}
	return r
}

// Fraction returns the share of all keys that r has.
func (r Range) Fraction() (f float64) {
	if r == None || r == All {
		return float64(len(r))
	}
	for mask, child := range r.edges {
		f += float64(float64(bits.OnesCount16(mask))*child.Fraction()) / radix
	}
	return f
}

// Widen returns r if it has at most size bytes, and otherwise a coarser range that covers r.
func (r Range) Widen(size int) Range {
	for depth := levels - 1; len(r) > max(size, 1); depth-- {
		r = r.truncate(depth)
	}
	return r
}

func (r Range) truncate(depth int) Range {
	if r == All || depth == 0 {
		return All
	}
	var c children
	for mask, child := range r.edges {
		c.set(mask, child.truncate(depth-1))
	}
	return c.join()
}

// Check returns an error unless r is well-formed. Other methods require that.
func (r Range) Check() error {
	if r != None && r.checkTree(levels) != len(r) {
		return errors.New("malformed key range")
	}
	return nil
}

// checkTree is like size, but returns 0 unless the tree is canonical and at most depth deep.
func (r Range) checkTree(depth int) int {
	if r == None || depth < 0 || r[0] > radix {
		return 0
	}
	size := 1
	for range r[0] {
		child := r[min(size+2, len(r)):].checkTree(depth - 1)
		if child == 0 {
			return 0
		}
		size += 2 + child
	}
	if c := r[:size].split(); c.join() != r[:size] {
		return 0
	}
	return size
}
