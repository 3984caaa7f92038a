package kademlia

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/sim/model"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// query is one iterative lookup. It queries the nearest known peers, alpha at a time, until the
// beta nearest have responded. In the follow-up phase it then queries the rest of the k nearest
// concurrently.
type query struct {
	request   model.Request
	external  bool // started by Begin, so it ends with an Outcome
	reprovide bool // the query reprovides an object
	target    idspace.ID
	peers     []candidate // nearest to target first
	followUp  bool
	servers   []model.Addr
	hops      int // depth at which the first server was found
}

type candidate struct {
	peer  model.Peer
	state state
	depth int // length of the referral chain that led to this peer
}

type state uint8

const (
	heard state = iota
	waiting
	queried
	unreachable
)

func (q *query) find(p model.Peer) (int, bool) {
	return slices.BinarySearchFunc(q.peers, p, func(c candidate, p model.Peer) int {
		return nearer(q.target, c.peer.ID, p.ID)
	})
}

func (q *query) hear(p model.Peer, depth int) {
	if i, ok := q.find(p); !ok {
		q.peers = slices.Insert(q.peers, i, candidate{peer: p, depth: depth})
	}
}

func (q *query) set(p model.Peer, s state) {
	if i, ok := q.find(p); ok {
		q.peers[i].state = s
	}
}

// answered handles a peer's response. Peers first learned of during the follow-up are not queried.
func (q *query) answered(self, from model.Peer, m found) {
	i, ok := q.find(from)
	if !ok {
		return
	}
	depth := q.peers[i].depth
	q.peers[i].state = queried
	for _, p := range m.closer {
		if p.ID != self.ID && !q.followUp {
			q.hear(p, depth+1)
		}
	}
	for _, server := range m.servers {
		if len(q.servers) == 0 {
			q.hops = depth
		}
		if !slices.Contains(q.servers, server) {
			q.servers = append(q.servers, server)
		}
	}
}

// nearest returns the indices of the n nearest peers that are not known to be unreachable.
func (q *query) nearest(n int) []int {
	all := make([]int, 0, n)
	for i, c := range q.peers {
		if len(all) == n {
			break
		}
		if c.state != unreachable {
			all = append(all, i)
		}
	}
	return all
}

// complete reports whether the n nearest peers have all answered.
func (q *query) complete(n int) bool {
	for _, i := range q.nearest(n) {
		if q.peers[i].state != queried {
			return false
		}
	}
	return true
}

// waits reports whether any RPC of the query is in flight.
func (q *query) waits() bool {
	return slices.ContainsFunc(q.peers, func(c candidate) bool { return c.state == waiting })
}

// satisfied reports whether the request needs only one server and has found one.
func (q *query) satisfied() bool {
	return len(q.servers) > 0 && q.external && q.request.NeedsOneServer()
}

// start begins a query from the local routing table and provider store.
func (n *Node) start(w model.World, q *query) {
	n.last++
	number := n.last
	n.queries[number] = q
	if q.wantsProviders() {
		q.servers = n.shelf.Servers(q.target, w.Now())
	}
	for _, p := range n.table.nearest(q.target, bucketSize) {
		q.hear(p, 1)
	}
	n.advance(w, number)
}

// advance asks the next peers, or ends the query.
func (n *Node) advance(w model.World, number uint64) {
	q := n.queries[number]
	if q.satisfied() {
		n.finish(w, number)
		return
	}
	if !q.followUp && q.complete(beta) {
		q.followUp = true
		for _, i := range q.nearest(bucketSize) {
			n.askCandidate(w, number, i)
		}
	}
	if !q.followUp {
		n.askNearest(w, number)
	} else if !q.waits() {
		n.finish(w, number)
	}
}

// askNearest keeps alpha RPCs in flight.
func (n *Node) askNearest(w model.World, number uint64) {
	q, free := n.queries[number], alpha
	for _, c := range q.peers {
		if c.state == waiting {
			free--
		}
	}
	for i := 0; i < len(q.peers) && free > 0; i++ {
		if q.peers[i].state == heard {
			n.askCandidate(w, number, i)
			free--
		}
	}
}

func (n *Node) askCandidate(w model.World, number uint64, i int) {
	q := n.queries[number]
	if q.peers[i].state != heard {
		return
	}
	q.peers[i].state = waiting
	n.ask(w, q.peers[i].peer, number, find{target: q.target, providers: q.wantsProviders()})
}

func (q *query) wantsProviders() bool {
	return q.external && (q.request.Op == model.Locate || q.request.Op == model.Deliver)
}

// finish ends a query and uses its result.
func (n *Node) finish(w model.World, number uint64) {
	q := n.queries[number]
	delete(n.queries, number)
	switch {
	case q.reprovide:
		n.provide(w, q)
		return
	case !q.external:
		n.refreshNext(w)
		return
	}
	o := model.Outcome{Call: q.request.Call, Root: model.Nobody, Servers: q.servers, Hops: q.hops}
	switch q.request.Op {
	case model.Lookup:
		n.nearestOf(q, &o)
	case model.Publish:
		o.OK = n.provide(w, q) > 0
	case model.Locate:
		o.OK, o.Absent = len(q.servers) > 0, len(q.servers) == 0
	case model.Deliver:
		n.courier.Ship(w, q.request, q.servers)
		return
	}
	w.Done(o)
}

// nearestOf sets the result of a lookup to the nearest peer that responded, or to this node if it
// is nearer.
func (n *Node) nearestOf(q *query, o *model.Outcome) {
	o.Root = n.self.At
	o.OK = len(q.peers) > 0
	if near := q.nearest(1); len(near) > 0 && nearer(q.target, q.peers[near[0]].peer.ID, n.self.ID) < 0 {
		o.Root, o.Hops = q.peers[near[0]].peer.At, q.peers[near[0]].depth
	}
}

// provide stores a record at the k nearest peers, without waiting for answers.
func (n *Node) provide(w model.World, q *query) (stores int) {
	n.shelf.Put(q.target, model.Entry{Server: n.self.At, Until: w.Now().Add(n.cfg.Validity)})
	for _, i := range q.nearest(bucketSize) {
		n.touch(w, q.peers[i].peer.At)
		w.Send(q.peers[i].peer.At, addProvider{from: n.self, key: q.target})
		stores++
	}
	return stores
}
