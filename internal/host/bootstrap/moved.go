package bootstrap

import (
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/core/dial"
	"github.com/tapestry-dolr/tapestry/internal/host/addrs"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// A dial fails if another node has taken over the address, as after new DHCP leases or the
// replacement of a host. So while a former neighbor is missing, this node checks which nodes run at
// the former addresses of its neighbors, and at its own.

const (
	// maxFormerHosts bounds the list of former hosts.
	maxFormerHosts = 2*MaxNeighborSeeds + 1
	// candidateTTL is how long a found node is used without a record that admits it.
	candidateTTL = time.Minute
)

// A formerHost holds addresses that a member had.
type formerHost struct {
	id    idspace.ID
	addrs []multiaddr.Multiaddr
}

// A foundNode is a node that was given to AddNeighborSeed.
type foundNode struct {
	peer peer.ID
	at   time.Time
}

// moves is the state of the search at former addresses.
type moves struct {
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
	m := &b.moves
	m.mu.Lock()
	defer m.mu.Unlock()
	m.hosts = slices.DeleteFunc(m.hosts, func(h *formerHost) bool {
		return h.id == id && slices.EqualFunc(h.addrs, at, multiaddr.Multiaddr.Equal)
	})
	m.hosts = append(m.hosts[max(0, len(m.hosts)-maxFormerHosts+1):], &formerHost{id: id, addrs: at})
}

// watchSaved starts the search at the addresses from the previous run.
func (b *Bootstrapper) watchSaved() {
	for _, id := range b.sampleSaved() {
		b.WatchAddrs(id, b.node.AddrsOf(id))
		b.node.Search(id, dial.Neighbor)
	}
	b.WatchAddrs(records.IDOf(b.cfg.Self), b.cfg.FormerAddrs)
}

// vacated returns the endpoints that this node has had, and those that other members have given up.
func (b *Bootstrapper) vacated() (all []formerHost) {
	b.moves.mu.Lock()
	hosts := slices.Clone(b.moves.hosts)
	b.moves.mu.Unlock()
	for _, h := range hosts {
		current := b.node.AddrsOf(h.id)
		for _, at := range endpoints(h.addrs) {
			if !multiaddr.Contains(current, at[0]) {
				all = append(all, formerHost{h.id, at})
			}
		}
	}
	return all
}

// replaced handles the node p, which has taken over an endpoint of a former host.
func (b *Bootstrapper) replaced(former formerHost, p peer.ID, neighbors []idspace.ID) {
	if seed, _, isSeed := b.seeds.get(former.id); isSeed && slices.Contains(addrs.ShortForms(seed.Addrs), addrs.Short(former.addrs[0])) {
		b.keyChanged(seed, p)
	}
	id := records.IDOf(p)
	if slices.Contains(neighbors, id) || !b.mayReplace(former.id, p) {
		return
	}
	seed, _, _ := b.seeds.get(id)
	b.node.AddAddrs(peer.AddrInfo{ID: p, Addrs: multiaddr.Unique(slices.Concat(former.addrs, seed.Addrs))})
	b.AddNeighborSeed(p)
	if b.node.Reconnect(b.jobs.Context(), id) {
		b.node.Probe(id)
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
