package dial

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

const tick = 250 * time.Millisecond

// A fleet is a model of nodes that link to all others that they have met, directly or not.
type fleet struct {
	t      *testing.T
	random *rand.Rand
	now    mono.Time
	nodes  []*modelNode
}

type modelNode struct {
	*Scheduler
	index    int
	network  int // packets pass only within one
	group    int // nodes of one group are neighbors
	addr     int
	addrs    []int // of all nodes, as last known
	inFlight []*Dial
	failed   []mono.Time // the starts of its failed dials
}

// regroup applies a change of the groups, and reports the lost and the new neighbors.
func (f *fleet) regroup(change func()) {
	var before []int
	for _, n := range f.nodes {
		before = append(before, n.group)
	}
	change()
	for _, n := range f.nodes {
		neighbors := -1
		for _, o := range f.nodes {
			if o.group == n.group {
				neighbors++
				n.addrs[o.index] = o.addr
				n.Forget(idOf(o.index))
			} else if before[o.index] == before[n.index] {
				n.Search(f.now, idOf(o.index), roleOf(o))
			}
		}
		n.SetNeighbors(f.now, neighbors)
	}
}

func roleOf(n *modelNode) Role {
	if n.index == 0 {
		return Seed
	}
	return Neighbor
}

func (f *fleet) merge(from, to int) {
	f.regroup(func() {
		for _, n := range f.nodes {
			if n.group == from {
				n.group = to
			}
		}
	})
}

func (f *fleet) advance(d time.Duration) {
	for end := f.now.Add(d); f.now < end; f.now = f.now.Add(tick) {
		for _, n := range f.nodes {
			n.inFlight = slices.DeleteFunc(n.inFlight, func(d *Dial) bool { return f.tryToEnd(n, d) })
			started, _ := n.Poll(f.now)
			n.inFlight = append(n.inFlight, started...)
		}
	}
}

func (f *fleet) tryToEnd(n *modelNode, d *Dial) bool {
	switch peer, age := f.nodes[d.To[2]], f.now.Sub(d.since); {
	case peer.network == n.network && n.addrs[peer.index] == peer.addr && age <= 3*time.Second:
		n.Done(f.now, d, Connected)
		f.merge(peer.group, n.group)
	case age >= d.Timeout:
		n.Done(f.now, d, TimedOut)
		n.failed = append(n.failed, d.since)
		for i, at := range n.failed {
			if count := len(n.failed) - i; count > maxTokens+int(f.now.Sub(at)/minSearchGap) {
				f.t.Fatalf("node %d: %d failed dials in %v", n.index, count, f.now.Sub(at))
			}
		}
	default:
		return false
	}
	return true
}

// fault causes a partition, a move or a restart. The seed never moves.
func (f *fleet) fault() {
	n, fresh := f.nodes[f.random.IntN(len(f.nodes))], f.random.Int()
	switch f.random.IntN(3) {
	case 0:
		share := f.random.Float64()
		f.regroup(func() {
			for _, n := range f.nodes {
				if f.random.Float64() < share {
					n.network ^= fresh
					n.group ^= fresh
				}
			}
		})
	case 1:
		f.regroup(func() { n.group, n.addr = fresh, n.addr+n.index })
	case 2:
		f.regroup(func() { n.group = fresh })
		n.Scheduler, n.inFlight, n.failed = newScheduler(f.random.Uint64()), nil, nil
		for _, saved := range f.nodes {
			if saved != n {
				n.Search(f.now, idOf(saved.index), roleOf(saved))
			}
		}
	}
}

func TestRandomOutagesMovesAndRestarts(t *testing.T) {
	sizetest.EachSeed(t, sizetest.Search(t, 1, 20), func(t *testing.T, seed uint64) {
		f := &fleet{t: t, random: rand.New(rand.NewPCG(seed, 1)), now: start}
		size := 2 + f.random.IntN(24)
		for i := range size {
			f.nodes = append(f.nodes, &modelNode{Scheduler: newScheduler(f.random.Uint64()), index: i, addrs: make([]int, size)})
		}
		for range 3 {
			began := f.now
			for range 1 + f.random.IntN(4) {
				f.fault()
				f.advance(time.Second << f.random.IntN(11))
			}
			// A node that has lost everyone has ten seconds, and 30 after a long outage.
			limit := 10 * time.Second
			if f.now.Sub(began) > longOutage {
				limit = 30 * time.Second
			}
			for _, n := range f.nodes {
				n.network = 0
			}
			f.advance(limit)
			for _, n := range f.nodes[1:] {
				if n.contacts.neighbors == 0 {
					t.Fatalf("node %d of %d is alone after %v", n.index, size, limit)
				}
			}
			f.advance(seedInterval)
			if got := f.nodes[0].contacts.neighbors; got != size-1 {
				t.Fatalf("the seed has %d of %d neighbors", got, size-1)
			}
		}
	})
}
