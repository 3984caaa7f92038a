package world

import (
	"cmp"
	"slices"
	"sort"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Settled describes an overlay that starts with full tables.
type Settled struct {
	Space             idspace.Space
	PerSlot, LeafSide int
	Cap               int // links of a node
}

const (
	// spareChoices is how many nodes are considered for each place of a slot, in case nearer ones have
	// no link left.
	spareChoices = 4
	// allCandidates is the largest number of nodes for a slot that are all compared. Of more nodes, as
	// many are taken at equal distances on the ring.
	allCandidates = 1024
	// reserve is the share of a node's links up to which backups are added. The rest is for nodes that
	// join later.
	reserve = 0.9
)

// Settle makes an overlay of hosts that were just added, as if they had been together for a long
// time. Every slot has the nearest nodes and every leaf set is right, within the limit of links.
// Afterwards all are active members.
func (w *World) Settle(hosts []*Host, s Settled) {
	ring := slices.Clone(hosts)
	slices.SortFunc(ring, func(a, b *Host) int { return idspace.Compare(a.id, b.id) })
	b := builder{world: w, Settled: s, ring: ring, linked: make([][]int32, len(ring)), seats: make([][]int32, len(ring))}
	for _, h := range ring {
		b.places = append(b.places, h.place)
	}
	b.leaves()
	b.slots()
	for i, h := range ring {
		h.muted = true
		b.seat(i, h)
	}
	for _, h := range ring {
		b.beacons(h)
	}
	for _, h := range ring {
		h.muted = false
		h.out = h.out[:0]
	}
}

// builder finds the neighbors of every node, called its seats. Nodes are numbered by their position
// in the ring.
type builder struct {
	Settled
	world  *World
	ring   []*Host
	places []int32   // the place of each node in the topology
	linked [][]int32 // the nodes with which each node shares a link
	seats  [][]int32 // the neighbors of each node
	empty  []int     // how many slots of each node have no neighbor yet; nil: ignore that
}

// link makes node to a neighbor of node from, if both have room for the link.
func (b *builder) link(from, to int32, limit int) bool {
	if !slices.Contains(b.linked[from], to) {
		if len(b.linked[from]) >= limit || len(b.linked[to])+b.needs(to) >= limit {
			return false
		}
		b.linked[from] = append(b.linked[from], to)
		b.linked[to] = append(b.linked[to], from)
	}
	if !slices.Contains(b.seats[from], to) {
		b.seats[from] = append(b.seats[from], to)
	}
	return true
}

// needs returns how many links a node must keep free for its own slots.
func (b *builder) needs(at int32) int {
	if b.empty == nil {
		return 0
	}
	return b.empty[at]
}

func (b *builder) leaves() {
	n := len(b.ring)
	for i := range n {
		for d := 1; d <= b.LeafSide && d < n; d++ {
			b.link(int32(i), int32((i+d)%n), b.Cap)
			b.link(int32(i), int32((i-d+n)%n), b.Cap)
		}
	}
}

// slots fills the slots of all nodes: first the primaries, then the first backups, and so on. Slots
// with few candidates come first, so that none stays empty because the links have run out.
func (b *builder) slots() {
	choices := make([][][]int32, len(b.ring)) // by node and slot, nearest first
	for i := range b.ring {
		choices[i] = b.choices(i)
	}
	b.fill(choices, b.Cap, func(slot []int32) bool { return len(slot) == 1 })
	b.empty = make([]int, len(b.ring))
	for i, slots := range choices {
		for _, slot := range slots {
			b.empty[i] += min(1, len(slot))
		}
	}
	some := b.PerSlot
	b.fill(choices, b.Cap, func(slot []int32) bool { return len(slot) > 0 && len(slot) <= some })
	b.fill(choices, b.Cap, func(slot []int32) bool { return len(slot) > some })
	b.empty = nil
	for range b.PerSlot - 1 {
		b.fill(choices, int(reserve*float64(b.Cap)), func(slot []int32) bool { return len(slot) > 0 })
	}
}

// fill gives every node one more neighbor in each of some slots.
func (b *builder) fill(choices [][][]int32, limit int, some func(slot []int32) bool) {
	for i := range choices {
		for s, slot := range choices[i] {
			if !some(slot) {
				continue
			}
			if b.empty != nil {
				b.empty[i]--
			}
			for len(slot) > 0 {
				to := slot[0]
				slot = slot[1:]
				if b.link(int32(i), to, limit) {
					break
				}
			}
			choices[i][s] = slot
		}
	}
}

// choices lists the nearest nodes for each slot of a node.
func (b *builder) choices(i int) (slots [][]int32) {
	self := b.ring[i].id
	low, high := 0, len(b.ring)
	for level := 0; high-low > 1 && level < b.Space.Digits(); level++ {
		ownLow, ownHigh := low, high
		own := b.Space.Digit(self, level)
		at := low
		for d := range b.Space.Radix() {
			end := at + sort.Search(high-at, func(k int) bool {
				return int(b.Space.Digit(b.ring[at+k].id, level)) > d
			})
			if d == int(own) {
				ownLow, ownHigh = at, end
			} else if end > at {
				slots = append(slots, b.nearest(i, at, end))
			}
			at = end
		}
		low, high = ownLow, ownHigh
	}
	return slots
}

// nearest lists the nodes of a part of the ring that are nearest to node i.
func (b *builder) nearest(i, low, high int) []int32 {
	type candidate struct {
		at  int32
		far time.Duration
	}
	stride := max(1, (high-low)/allCandidates)
	best := make([]candidate, 0, b.PerSlot*spareChoices)
	delays, own := b.world.cfg.Delays, int(b.places[i])
	for at := low + i%stride; at < high; at += stride {
		c := candidate{int32(at), delays.OneWay(own, int(b.places[at]))}
		if len(best) == cap(best) {
			if c.far >= best[len(best)-1].far {
				continue
			}
			best = best[:len(best)-1]
		}
		k, _ := slices.BinarySearchFunc(best, c, func(x, y candidate) int { return cmp.Compare(x.far, y.far) })
		best = slices.Insert(best, k, c)
	}
	list := make([]int32, len(best))
	for k, c := range best {
		list[k] = c.at
	}
	return list
}

// seat puts the neighbors of a node into its tables.
func (b *builder) seat(i int, h *Host) {
	seats := make([]node.Seat, 0, len(b.seats[i]))
	for _, at := range b.seats[i] {
		peer := b.ring[at]
		b.world.Link(h, peer)
		h.node.Step(h, peer.id, &wire.Hello{Version: 1, Network: b.world.cfg.Network, Record: peer.record})
		rtt := b.world.oneWay(h, peer) + b.world.oneWay(peer, h)
		seats = append(seats, node.Seat{Peer: peer.id, RTT: max(rtt, time.Microsecond)})
	}
	h.node.Warm(h, seats)
	h.settle()
	b.seats[i] = nil
}

// beacons tells each neighbor of a node that the node uses it, and sends it the node's record.
func (b *builder) beacons(h *Host) {
	for id, use := range h.node.Uses {
		peer := b.world.byID[id]
		if peer.node.Known(h.id) != h.node.Known(h.id) {
			peer.node.Step(peer, h.id, &wire.Hello{Version: 1, Network: b.world.cfg.Network, Record: h.record})
		}
		peer.node.Step(peer, h.id, &wire.Beacon{Seq: 1, Use: use, LifeS: beaconLife})
		peer.settle()
	}
}

// beaconLife is longer than it takes until all nodes have sent their first beacon, in seconds.
const beaconLife = 240
