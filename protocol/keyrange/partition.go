package keyrange

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// A Cell is a range whose keys have the same closest nodes.
type Cell struct {
	Range Range
	Key   idspace.ID // has those closest nodes, but need not be in Range
}

// Partition divides a range into cells whose keys have the same k closest nodes by surrogate
// distance, in the same order. Whatever depends only on those nodes can be computed once per cell.
// The digits of the space must have at most four bits.
func Partition(space idspace.Space, within Range, nodes []idspace.ID, k int) []Cell {
	p := partitioner{space: space, within: within, k: k}
	all := make([]ranked, 0, len(nodes))
	for _, id := range slices.Compact(slices.SortedFunc(slices.Values(nodes), idspace.Compare)) {
		all = append(all, ranked{id: id})
	}
	p.divide(nil, 0, all)
	return p.cells
}

type partitioner struct {
	space  idspace.Space
	within Range
	k      int
	cells  []Cell
}

// ranked is a node with its distance from the digits of a key that have been chosen so far.
type ranked struct {
	id       idspace.ID
	distance uint64
}

// divide adds the cells of the keys that match masks. head is one of them, and nodes are those
// that can still be among the closest, in order.
func (p *partitioner) divide(masks []uint16, head uint64, nodes []ranked) {
	keys := box(masks).Intersect(p.within)
	if keys == None {
		return
	}
	tied := false
	for i := 1; i < len(nodes); i++ {
		tied = tied || nodes[i].distance == nodes[i-1].distance
	}
	if !tied || len(masks) == levels {
		p.cells = append(p.cells, Cell{keys, keyOf(head)})
		return
	}
	shift := headBits - digitBits*(len(masks)+1)
	var orders [radix][]ranked
	var digits [radix]uint16 // at the lowest of the digits that result in one order
	for d := range orders {
		orders[d] = p.closest(nodes, keyOf(head|uint64(d)<<shift), shift)
		first := slices.IndexFunc(orders[:], func(o []ranked) bool {
			return slices.EqualFunc(o, orders[d], func(a, b ranked) bool { return a.id == b.id })
		})
		digits[first] |= 1 << d
	}
	for d, mask := range digits {
		if mask != 0 {
			p.divide(append(masks, mask), head|uint64(d)<<shift, orders[d])
		}
	}
}

// closest returns the k nodes closest to key and those tied with them, ignoring the last bits.
func (p *partitioner) closest(nodes []ranked, key idspace.ID, ignoredBits int) []ranked {
	nodes = slices.Clone(nodes)
	for i := range nodes {
		nodes[i].distance = p.space.Delta(&nodes[i].id, &key) >> ignoredBits
	}
	slices.SortStableFunc(nodes, func(a, b ranked) int { return cmp.Compare(a.distance, b.distance) })
	n := min(p.k, len(nodes))
	for n < len(nodes) && nodes[n].distance == nodes[n-1].distance {
		n++
	}
	return nodes[:n]
}

func keyOf(head uint64) (key idspace.ID) {
	binary.BigEndian.PutUint64(key[:], head)
	return key
}
