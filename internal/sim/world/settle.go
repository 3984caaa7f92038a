package world

import (
	"cmp"
	"slices"
	"sort"
	"time"

	"github.com/tapestry-dolr/tapestry/heartbeat/membership"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Settled describes an overlay that starts with full tables.
type Settled struct {
	Space             idspace.Space
	PerSlot, LeafSide int
	Cap               int  // maximum number of links per node
	NoProximity       bool // see membership.Config
}

const (
	// spareChoices is the number of candidates considered per slot entry, in case the nearer ones are
	// at their link limit.
	spareChoices = 4
	// allCandidates is the number of candidates for a slot up to which all are compared. From a larger
	// set, about this many are sampled at equal intervals on the ring.
	allCandidates = 1024
	// reserve is the fraction of a node's link limit up to which backups are added. The remainder is
	// left for nodes that join later.
	reserve = 0.9
)

// Settle builds a converged overlay from newly added hosts without running the join protocol.
// Within the link limit, every slot holds the nearest nodes and every leaf set is correct.
// Afterwards all hosts are active members.
func (w *World) Settle(hosts []*Host, s Settled) {
	ring := slices.Clone(hosts)
	slices.SortFunc(ring, func(a, b *Host) int { return idspace.Compare(a.id, b.id) })
	b := builder{world: w, Settled: s, ring: ring, linked: make([][]int32, len(ring)), neighbors: make([][]int32, len(ring))}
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

// builder computes the initial neighbors of every node. Nodes are numbered by their position in the
// ring.
type builder struct {
	Settled
	world     *World
	ring      []*Host
	places    []int32   // the place of each node in the topology
	linked    [][]int32 // the nodes with which each node shares a link
	neighbors [][]int32 // the neighbors of each node
	empty     []int     // number of slots of each node that are still empty; nil reserves no links
}

// link adds node to as a neighbor of node from. It reports false if a new link would exceed the
// limit of either node.
func (b *builder) link(from, to int32, limit int) bool {
	if !slices.Contains(b.linked[from], to) {
		if len(b.linked[from]) >= limit || len(b.linked[to])+b.needs(to) >= limit {
			return false
		}
		b.linked[from] = append(b.linked[from], to)
		b.linked[to] = append(b.linked[to], from)
	}
	if !slices.Contains(b.neighbors[from], to) {
		b.neighbors[from] = append(b.neighbors[from], to)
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

// fill adds one more neighbor to every slot that the filter accepts, on every node.
func (b *builder) fill(choices [][][]int32, limit int, filter func(slot []int32) bool) {
	for i := range choices {
		for s, slot := range choices[i] {
			if !filter(slot) {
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

// nearest returns the nodes in ring[low:high] that have the lowest delay from node i, nearest
// first.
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
		if b.NoProximity {
			c.far = membership.ArbitraryDistance(b.ring[i].id, b.ring[at].id)
		}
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

// seat installs the computed neighbors of node i in its tables.
func (b *builder) seat(i int, h *Host) {
	seats := make([]node.InitialNeighbor, 0, len(b.neighbors[i]))
	for _, at := range b.neighbors[i] {
		peer := b.ring[at]
		b.world.Link(h, peer)
		h.node.Step(h, peer.id, &wire.Hello{Version: 1, Network: b.world.cfg.Network, Record: peer.record})
		rtt := b.world.rtt(h, peer)
		seats = append(seats, node.InitialNeighbor{Peer: peer.id, RTT: max(rtt, time.Microsecond)})
	}
	h.node.Warm(h, seats)
	h.endStep()
	b.neighbors[i] = nil
}

// beacons sends h's record and a beacon to each of h's neighbors, so that they know that h uses
// them.
func (b *builder) beacons(h *Host) {
	for id, use := range h.node.Uses {
		peer := b.world.byID[id]
		if peer.node.Known(h.id) != h.node.Known(h.id) {
			peer.node.Step(peer, h.id, &wire.Hello{Version: 1, Network: b.world.cfg.Network, Record: h.record})
		}
		peer.node.Step(peer, h.id, &wire.Beacon{Seq: 1, Use: use, TtlS: beaconTTL})
		peer.endStep()
	}
}

// beaconTTL is the TTL in seconds of the beacons injected by Settle. It lasts until every node has
// sent its first real beacon.
const beaconTTL = 240
