package bootstrap

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/host/addrs"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
)

// A dial fails if another node has taken over the address, as after new DHCP leases or the
// replacement of a host. So while a former neighbor is missing, this node checks which nodes run at
// the former addresses of its neighbors, and at its own.

const (
	// maxFormerHosts bounds the list of former hosts, and maxEndpoints the checked endpoints of each.
	maxFormerHosts = 2*MaxNeighborSeeds + 1
	maxEndpoints   = 3
	// minCheckInterval is the shortest time between two checks of one former host.
	minCheckInterval = 2 * time.Second
	// candidateTTL is how long a found node is used without a record that admits it.
	candidateTTL = time.Minute
)

// A formerHost holds addresses that a member had.
type formerHost struct {
	id    idspace.ID
	addrs []multiaddr.Multiaddr
	since time.Time

	checked time.Time // used only by findMoved
}

// isDue reports whether h should be checked now. A node with many neighbors checks rarely, because
// as many nodes check the same addresses.
func (h *formerHost) isDue(neighbors int, minInterval time.Duration) bool {
	age := h.checked.Sub(h.since)
	interval := max(minInterval, min(age/4, maxSeedPoll), min(age/30, refreshInterval/2))
	return time.Since(h.checked) >= interval*time.Duration(max(1, neighbors/2))
}

// A foundNode is a node that was given to AddNeighborSeed.
type foundNode struct {
	peer peer.ID
	at   time.Time
}

// moves is the state of the search at former addresses.
type moves struct {
	added job.Signal

	mu    sync.Mutex
	hosts []*formerHost // oldest first
	found []foundNode   // see AddNeighborSeed; latest first
}

// WatchAddrs reports addresses that a member, possibly this one, may have given up. It never
// blocks.
func (b *Bootstrapper) WatchAddrs(id idspace.ID, at []multiaddr.Multiaddr) {
	if len(at) == 0 {
		return
	}
	m, now := &b.moves, time.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.hosts = slices.DeleteFunc(m.hosts, func(h *formerHost) bool {
		return h.id == id && slices.EqualFunc(h.addrs, at, multiaddr.Multiaddr.Equal)
	})
	m.hosts = append(m.hosts[max(0, len(m.hosts)-maxFormerHosts+1):], &formerHost{id: id, addrs: at, since: now, checked: now})
	m.added.Notify()
}

// watchSaved starts the search at the addresses from the previous run.
func (b *Bootstrapper) watchSaved() {
	for _, id := range b.sampleSaved() {
		b.WatchAddrs(id, b.node.AddrsOf(id))
	}
	b.WatchAddrs(records.IDOf(b.cfg.Self), b.cfg.FormerAddrs)
}

// wanted returns the former hosts, or nil if no former neighbor is missing.
func (m *moves) wanted(self idspace.ID, neighbors []idspace.ID) []*formerHost {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.hosts = slices.DeleteFunc(m.hosts, func(h *formerHost) bool { return len(neighbors) > 0 && time.Since(h.since) > watchFor })
	if !slices.ContainsFunc(m.hosts, func(h *formerHost) bool { return h.id != self && !slices.Contains(neighbors, h.id) }) {
		return nil
	}
	return slices.Clone(m.hosts)
}

// findMoved checks the former hosts until no former neighbor is missing.
func (b *Bootstrapper) findMoved() {
	ctx, minInterval := b.jobs.Context(), minCheckInterval
	if !b.cfg.Redial {
		minInterval = maxSeedPoll
	}
	for job.Sleep(ctx, minInterval) {
		neighbors, _ := b.node.Neighbors()
		hosts := b.moves.wanted(records.IDOf(b.cfg.Self), neighbors)
		if len(hosts) == 0 {
			return
		}
		var checks sync.WaitGroup
		for _, h := range hosts {
			if !h.isDue(len(neighbors), minInterval) {
				continue
			}
			h.checked = time.Now()
			for _, at := range endpoints(h.addrs) {
				checks.Go(func() { b.checkEndpoint(ctx, h.id, at, neighbors) })
			}
		}
		checks.Wait()
	}
}

// endpoints groups the first addresses by host and port.
func endpoints(all []multiaddr.Multiaddr) (groups [][]multiaddr.Multiaddr) {
	names := addrs.ShortForms(all)
	for _, name := range names[:min(len(names), maxEndpoints)] {
		group := slices.DeleteFunc(slices.Clone(all), func(a multiaddr.Multiaddr) bool { return addrs.Short(a) != name })
		groups = append(groups, multiaddr.Unique(group))
	}
	return groups
}

// checkEndpoint contacts the node that has taken over an endpoint of former, if there is one.
func (b *Bootstrapper) checkEndpoint(ctx context.Context, former idspace.ID, at []multiaddr.Multiaddr, neighbors []idspace.ID) {
	if slices.Contains(neighbors, former) && b.node.ConnectedAt(former, at) {
		return
	}
	p := b.peerAt(ctx, peer.AddrInfo{Addrs: at})
	id := records.IDOf(p)
	if p == "" || p == b.cfg.Self || id == former || !b.mayReplace(former, p) {
		return
	}
	seed, _, _ := b.seeds.get(id)
	b.node.AddAddrs(peer.AddrInfo{ID: p, Addrs: multiaddr.Unique(slices.Concat(at, seed.Addrs))})
	b.AddNeighborSeed(p)
	if !slices.Contains(neighbors, id) {
		b.reachAll(ctx, []idspace.ID{id})
	}
}

// mayReplace reports whether p may be contacted in place of former. In an open overlay, nothing
// would distinguish a new key from a node of an unrelated overlay, so p must be known already.
// keyChanged decides about seeds that are configured with a peer ID.
func (b *Bootstrapper) mayReplace(former idspace.ID, p peer.ID) bool {
	seed, _, isSeed := b.seeds.get(former)
	pinned := isSeed && !b.seeds.learned.Contains(seed.ID)
	return b.node.IsMember(p) || b.cfg.Private && !pinned
}

// AddNeighborSeed has a dialable node used like a saved neighbor, also by a join in progress.
func (b *Bootstrapper) AddNeighborSeed(p peer.ID) {
	const limit = MaxNeighborSeeds / 2
	members, _ := b.foundNodes()
	m := &b.moves
	m.mu.Lock()
	m.found = slices.DeleteFunc(m.found, func(f foundNode) bool { return f.peer == p })
	if len(m.found) == limit {
		m.found = slices.DeleteFunc(m.found, func(f foundNode) bool { return !slices.Contains(members, records.IDOf(f.peer)) })
	}
	m.found = slices.Insert(m.found[:min(len(m.found), limit-1)], 0, foundNode{p, time.Now()})
	m.mu.Unlock()
	if d := b.seeds.joinDiscovery(); d != nil {
		b.sendSeeds(d.seeds(b.sampleSaved()).IDs)
	}
}

// IsGuess reports whether p is contacted only because it was found, for example at a former
// address. It may belong to another overlay, so its refusal says nothing about this node.
func (b *Bootstrapper) IsGuess(p peer.ID) bool {
	if _, _, isSeed := b.seeds.get(records.IDOf(p)); isSeed || b.node.IsMember(p) {
		return false
	}
	b.moves.mu.Lock()
	defer b.moves.mu.Unlock()
	return slices.ContainsFunc(b.moves.found, func(f foundNode) bool { return f.peer == p })
}

// foundNodes returns the found nodes that are admitted, and the recent ones that may yet be.
func (b *Bootstrapper) foundNodes() (members, candidates []idspace.ID) {
	b.moves.mu.Lock()
	found := slices.Clone(b.moves.found)
	b.moves.mu.Unlock()
	for _, f := range found {
		if b.node.IsMember(f.peer) {
			members = append(members, records.IDOf(f.peer))
		} else if time.Since(f.at) < candidateTTL {
			candidates = append(candidates, records.IDOf(f.peer))
		}
	}
	return members, candidates
}
