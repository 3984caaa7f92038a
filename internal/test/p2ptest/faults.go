package p2ptest

import (
	"math/rand/v2"
	"sync"
	"time"
)

// paths decides which packets get through between hosts, for both transports.
type paths struct {
	latency func(from, to int) time.Duration

	mu      sync.Mutex
	rand    *rand.Rand
	loss    float64
	cut     map[[2]int]bool
	crashed map[int]bool
	// firewalls has, for each host behind a firewall, the hosts to which it has sent packets.
	firewalls map[int]map[int]bool
}

func (p *paths) Latency(from, to int) time.Duration { return p.latency(from, to) }
func (p *paths) Send(from, to int) bool             { return p.leaves(from, to) && p.arrives(from, to) }

// leaves reports whether a packet leaves its sender. It opens the sender's firewall for replies.
func (p *paths) leaves(from, to int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if allowed := p.firewalls[from]; allowed != nil {
		allowed[to] = true
	}
	return !p.crashed[from]
}

// arrives reports whether a packet that has left its sender reaches its receiver.
func (p *paths) arrives(from, to int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if allowed := p.firewalls[to]; p.crashed[to] || allowed != nil && !allowed[from] {
		return false
	}
	return !p.cut[[2]int{from, to}] && (p.loss == 0 || p.rand.Float64() >= p.loss)
}

// change applies a fault, or its repair.
func (n *Net) change(apply func(*paths)) {
	n.paths.mu.Lock()
	apply(n.paths)
	n.paths.mu.Unlock()
	if n.memory != nil {
		n.memory.PathsChanged()
	}
}

// Crash drops all packets to and from host i, so its peers see no connection close. Whatever runs
// on the host continues until the test closes it.
func (n *Net) Crash(i int) { n.change(func(p *paths) { p.crashed[i] = true }) }

// Firewall puts host i behind a stateful firewall, which admits packets only from hosts to which
// host i has sent some.
func (n *Net) Firewall(i int) { n.change(func(p *paths) { p.firewalls[i] = map[int]bool{} }) }

// Cut drops all packets from one host to another, in this direction only.
func (n *Net) Cut(from, to int) { n.change(func(p *paths) { p.cut[[2]int{from, to}] = true }) }

// Heal undoes a Cut.
func (n *Net) Heal(from, to int) { n.change(func(p *paths) { delete(p.cut, [2]int{from, to}) }) }

// SetLoss sets the share of packets that are lost.
func (n *Net) SetLoss(share float64) {
	n.requireQUIC("SetLoss")
	n.change(func(p *paths) { p.loss = share })
}
