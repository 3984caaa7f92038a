package topology

import (
	"math/rand/v2"
	"time"
)

// When nodes share hosts, each node has a one-way access delay to its host: a fixed part plus a
// capped, exponentially distributed part.
const (
	accessFixed = 200 * time.Microsecond
	accessMean  = 1300 * time.Microsecond
	accessMax   = 20 * time.Millisecond
)

// Placement maps nodes to hosts.
type Placement struct {
	delays Delays
	nodes  []placed
	seed   uint64
	noise  []disturbance
	now    func() time.Duration
}

type placed struct {
	host   int32
	access int32 // in µs
}

// Place assigns nodes, numbered from 0, to the hosts of d, in a random order determined by seed.
//
// If there are enough hosts, every node gets its own, and the delays are those between the hosts.
// Otherwise the nodes are spread evenly, and each has an access delay to its host, which also
// applies between two nodes on the same host.
func Place(d Delays, nodes int, seed uint64) *Placement {
	rng := rand.New(rand.NewPCG(seed, 0x70_6c_61_63_65))
	p := &Placement{delays: d, nodes: make([]placed, nodes), seed: seed}
	hosts := rng.Perm(d.Hosts())
	for i := range p.nodes {
		p.nodes[i].host = int32(hosts[i%len(hosts)])
		if nodes > len(hosts) {
			last := time.Duration(rng.ExpFloat64() * float64(accessMean))
			p.nodes[i].access = int32((accessFixed + min(last, accessMax)) / time.Microsecond)
		}
	}
	return p
}

// Nodes returns how many nodes were placed.
func (p *Placement) Nodes() int { return len(p.nodes) }

// OneWay returns how long a message takes from node i to node j.
func (p *Placement) OneWay(i, j int) time.Duration {
	if i == j {
		return 0
	}
	noise, _ := p.disturbed(i, j)
	return p.quiet(i, j) + noise/2
}

// RTT returns the round trip between nodes i and j on their current route, without other noise.
func (p *Placement) RTT(i, j int) time.Duration {
	if i == j {
		return 0
	}
	_, route := p.disturbed(i, j)
	return p.quiet(i, j) + p.quiet(j, i) + route
}

func (p *Placement) quiet(i, j int) time.Duration {
	a, b := p.nodes[i], p.nodes[j]
	return p.delays.OneWay(int(a.host), int(b.host)) + time.Duration(a.access+b.access)*time.Microsecond
}
