package tapestrytest

import (
	"sync"
	"time"
)

// defaultRTT applies to the pairs of zones for which SetRTT was not called.
const defaultRTT = 2 * time.Millisecond

// paths implements memnet.Paths.
type paths struct {
	mu         sync.Mutex
	hosts      []place
	rtts       map[[2]string]time.Duration // by pair of zones
	partitions int                         // the highest partition number in use
}

// A place is the position of a host in the network.
type place struct {
	zone      string
	partition int
	down      bool
}

// add adds a host and returns its index.
func (p *paths) add(at place) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.hosts = append(p.hosts, at)
	return len(p.hosts) - 1
}

// successor adds a host in the zone and the partition of an earlier one, and returns its index.
func (p *paths) successor(earlier int) int {
	p.mu.Lock()
	at := p.hosts[earlier]
	p.mu.Unlock()
	at.down = false
	return p.add(at)
}

func (p *paths) Latency(from, to int) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if rtt, ok := p.rtts[[2]string{p.hosts[from].zone, p.hosts[to].zone}]; ok {
		return rtt / 2
	}
	return defaultRTT / 2
}

func (p *paths) Send(from, to int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	a, b := p.hosts[from], p.hosts[to]
	return !a.down && !b.down && a.partition == b.partition
}
