package kademlia

import (
	"cmp"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/model"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

const (
	// rejoin is the delay before a node with an empty table retries its seeds.
	rejoin = 5 * time.Second
	// deepest is the index of the last bucket that is refreshed individually (rtrefresh).
	deepest = 15
	// unprotected is the number of leading buckets whose peers are not protected from the connection
	// manager.
	unprotected = 2
)

// Join puts the seeds into the table, looks up this node, and then fills each bucket.
func (n *Node) Join(w model.World, seeds []model.Peer) {
	n.seeds = seeds
	w.SetTimer(model.Timer{What: refreshTimer}, model.Jitter(w, n.cfg.Refresh))
	n.onJoinTimer(w)
}

// Leave closes the connections, as a libp2p node does, and nothing else.
func (n *Node) Leave(w model.World) {
	for _, at := range n.Links() {
		w.Close(at)
	}
}

// Closed removes a connection. The peer stays in the table until an RPC to it times out.
func (n *Node) Closed(_ model.World, peer model.Addr) { delete(n.conns, peer) }

// Links returns the nodes with open connections.
func (n *Node) Links() []model.Addr { return slices.Sorted(maps.Keys(n.conns)) }

// Member reports whether the node knows any peer.
func (n *Node) Member() bool { return n.table.depth() > 0 }

// Linked reports whether there is an open connection to a node.
func (n *Node) Linked(peer model.Addr) bool {
	_, ok := n.conns[peer]
	return ok
}

func (n *Node) onJoinTimer(w model.World) {
	if n.table.depth() > 0 || len(n.seeds) == 0 {
		return
	}
	for _, s := range n.seeds {
		n.table.add(s, w.Now())
	}
	n.refresh(w)
	w.SetTimer(model.Timer{What: joinTimer}, dialTimeout+rejoin)
}

// onRefreshTimer refreshes all buckets, and pings the peers not seen for a refresh interval.
func (n *Node) onRefreshTimer(w model.World) {
	n.shelf.Sweep(w.Now())
	for _, e := range n.table.all() {
		if e.heard.Add(n.cfg.Refresh).Before(w.Now()) {
			n.ask(w, e.peer, 0, find{target: e.peer.ID})
		}
	}
	if n.table.depth() == 0 {
		n.onJoinTimer(w)
	} else {
		n.refresh(w)
	}
	w.SetTimer(model.Timer{What: refreshTimer}, model.Jitter(w, n.cfg.Refresh))
}

// refresh starts a table refresh with a self-lookup. refreshNext then refreshes each bucket in
// turn.
func (n *Node) refresh(w model.World) {
	n.stale = 0
	n.start(w, &query{target: n.self.ID})
}

func (n *Node) refreshNext(w model.World) {
	bucket := n.stale
	if bucket > deepest || bucket >= n.table.depth() {
		return
	}
	n.stale++
	n.start(w, &query{target: inBucket(w.Rand(), n.self.ID, bucket)})
}

func (n *Node) keepProviding(w model.World) {
	if len(n.courier.Served) == 1 {
		w.SetTimer(model.Timer{What: reprovideTimer}, n.cfg.Reprovide)
	}
}

// onReprovideTimer publishes all objects again.
func (n *Node) onReprovideTimer(w model.World) {
	for _, key := range slices.Clone(n.courier.Served) {
		n.start(w, &query{target: key, reprovide: true})
	}
	if len(n.courier.Served) > 0 {
		w.SetTimer(model.Timer{What: reprovideTimer}, n.cfg.Reprovide)
	}
}

// touch notes that a connection is used, and closes some if there are too many.
func (n *Node) touch(w model.World, at model.Addr) {
	n.conns[at] = w.Now()
	for _, victim := range n.trim() {
		w.Close(victim)
	}
}

// trim drops connections down to the low watermark once they exceed the high watermark, and returns
// the dropped peers. It takes peers outside the table first, then those in unprotected buckets, and
// the least recently used within each class.
func (n *Node) trim() []model.Addr {
	if len(n.conns) <= highWater {
		return nil
	}
	bucket := n.table.bucketOf()
	worth := func(at model.Addr) int {
		i, ok := bucket[at]
		switch {
		case !ok:
			return 0
		case i < unprotected:
			return 1
		}
		return 2
	}
	all := n.Links()
	slices.SortStableFunc(all, func(a, b model.Addr) int {
		return cmp.Or(cmp.Compare(worth(a), worth(b)), cmp.Compare(n.conns[a], n.conns[b]))
	})
	all = all[:max(0, len(all)-lowWater)]
	for _, at := range all {
		delete(n.conns, at)
	}
	return all
}

// settle fills every table from global knowledge. Each bucket gets k random nodes from its ID
// range, which is contiguous in the sorted list of nodes.
func settle(s model.Settled) {
	order := s.ByID()
	for _, p := range s.Peers {
		s.Node(p.At).(*Node).fill(s, order)
	}
	for _, p := range s.Peers {
		n, w := s.Node(p.At).(*Node), s.World(p.At)
		for _, victim := range n.trim() {
			delete(s.Node(victim).(*Node).conns, n.self.At)
		}
		w.SetTimer(model.Timer{What: refreshTimer}, time.Duration(w.Rand().Int64N(int64(n.cfg.Refresh)))+1)
	}
}

// fill fills the table of a node and opens its connections. order is all nodes, sorted.
func (n *Node) fill(s model.Settled, order []model.Peer) {
	w := s.World(n.self.At)
	low, high := 0, len(order) // range of the nodes that share the prefix processed so far
	for bit := 0; high-low > 1; bit++ {
		mask := byte(0x80 >> (bit % 8))
		zeros, _ := slices.BinarySearchFunc(order[low:high], 1, func(p model.Peer, want int) int {
			return int(p.ID[bit/8]&mask) - want
		})
		ones := low + zeros
		others := order[low:ones]
		if n.self.ID[bit/8]&mask == 0 {
			others, high = order[ones:high], ones
		} else {
			low = ones
		}
		for _, k := range sample(w.Rand(), len(others), bucketSize) {
			other := others[k]
			heard := w.Now() - mono.Time(w.Rand().Int64N(int64(n.cfg.Refresh)))
			n.table.add(other, heard)
			n.conns[other.At] = heard
			s.Node(other.At).(*Node).conns[n.self.At] = heard
		}
	}
}

// sample draws up to k different numbers below n. The time that it takes does not depend on n.
func sample(rng *rand.Rand, n, k int) []int {
	if n <= 4*k {
		return rng.Perm(n)[:min(n, k)]
	}
	var drawn []int
	for len(drawn) < k {
		if x := rng.IntN(n); !slices.Contains(drawn, x) {
			drawn = append(drawn, x)
		}
	}
	return drawn
}
