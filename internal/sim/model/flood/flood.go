// Package flood models Gnutella. There is no index: a query is flooded from neighbor to neighbor
// until its TTL, the horizon, expires. Hits return along the reverse path. Sources: "The Gnutella
// Protocol Specification v0.4" (Clip2, 2001); M. Ripeanu, "Peer-to-Peer Architecture Case Study:
// Gnutella Network", P2P 2001, for the degree.
//
// The model departs from these in one point, which reduces its traffic: pings are not flooded. A
// neighbor replies with addresses that it knows, like the pong caches of version 0.6. There are no
// roots, so a Lookup fails immediately.
package flood

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/model"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

const (
	targetDegree  = 4                // neighbors that a node wants (Ripeanu: 3.4 on average)
	maxDegree     = 8                // neighbors that it accepts
	searchTimeout = 5 * time.Second  // how long to wait for hits
	pingInterval  = 10 * time.Second // a neighbor that misses three pings is dropped
)

// Config holds the protocol parameters. A zero field selects the default given in its comment.
type Config struct {
	Horizon int // TTL of a query in hops: 7, as usual in v0.4
}

func (c Config) withDefaults() Config {
	c.Horizon = cmp.Or(c.Horizon, 7)
	return c
}

// The timers.
const (
	pingTimer uint8 = iota
	callTimer
	payloadTimer
)

// maxSeenQueries is the number of recent queries kept for duplicate detection and reverse paths.
const maxSeenQueries = 10_000

// Node is one node, called servent in Gnutella.
type Node struct {
	cfg       Config
	self      model.Peer
	neighbors []neighbor
	known     []model.Addr // address cache, most recent last
	open      map[uint64]*search
	courier   model.Courier
	way       map[uint64]model.Addr // reverse paths: the neighbor that sent each query
	order     []uint64              // the keys of way, oldest first
}

type neighbor struct {
	at    model.Addr
	heard mono.Time
}

type search struct {
	request model.Request
	servers []model.Addr
	hops    int
}

// Protocol describes the model.
func Protocol(cfg Config) model.Protocol {
	return model.Protocol{
		Name:   "flood",
		New:    func(self model.Peer) model.Node { return New(self, cfg) },
		Settle: settle,
	}
}

// New returns a node.
func New(self model.Peer, cfg Config) *Node {
	n := &Node{cfg: cfg.withDefaults(), self: self, open: map[uint64]*search{}, way: map[uint64]model.Addr{}}
	n.courier = model.Courier{Self: self.At, Timeout: 3 * time.Second, What: payloadTimer}
	return n
}

// settle connects every node with random others, up to its degree.
func settle(s model.Settled) {
	for _, p := range s.Peers {
		n, w := s.Node(p.At).(*Node), s.World(p.At)
		for tries := 0; len(n.neighbors) < targetDegree && tries < 20*targetDegree; tries++ {
			q := s.Peers[w.Rand().IntN(len(s.Peers))]
			other := s.Node(q.At).(*Node)
			if q != p && len(other.neighbors) < maxDegree && !n.Linked(q.At) {
				n.addNeighbor(w, q.At)
				other.addNeighbor(w, p.At)
			}
		}
		w.SetTimer(model.Timer{What: pingTimer}, model.Jitter(w, pingInterval))
	}
}

// Member reports whether the node has a neighbor.
func (n *Node) Member() bool { return len(n.neighbors) > 0 }

// Linked reports whether a node is a neighbor.
func (n *Node) Linked(at model.Addr) bool {
	return slices.ContainsFunc(n.neighbors, func(b neighbor) bool { return b.at == at })
}

func (n *Node) addNeighbor(w model.World, at model.Addr) {
	n.neighbors = append(n.neighbors, neighbor{at: at, heard: w.Now()})
	n.learn(at)
}

func (n *Node) removeNeighbor(at model.Addr) {
	n.neighbors = slices.DeleteFunc(n.neighbors, func(b neighbor) bool { return b.at == at })
	n.known = slices.DeleteFunc(n.known, func(a model.Addr) bool { return a == at })
}

// Links returns the neighbors.
func (n *Node) Links() []model.Addr {
	all := make([]model.Addr, len(n.neighbors))
	for i, b := range n.neighbors {
		all[i] = b.at
	}
	return all
}

// Begin starts a request. A publish is local and sends no messages.
func (n *Node) Begin(w model.World, r model.Request) {
	if n.courier.Begin(w, r) {
		return
	}
	switch r.Op {
	case model.Publish, model.Unpublish:
		w.Done(model.Outcome{Call: r.Call, OK: true})
	case model.Lookup:
		w.Done(model.Outcome{Call: r.Call})
	case model.Locate, model.Deliver:
		n.search(w, r)
	}
}

// Step handles a message.
func (n *Node) Step(w model.World, from model.Addr, m model.Message) {
	n.heard(w, from)
	switch m := m.(type) {
	case ping:
		n.onPing(w, from, m)
	case pong:
		n.onPong(w, from, m)
	case bye:
		n.removeNeighbor(from)
	case query:
		n.onQuery(w, from, m)
	case hit:
		n.onHit(w, m)
	default:
		n.courier.Step(w, from, m)
	}
}

// OnTimer handles a timer.
func (n *Node) OnTimer(w model.World, k model.Timer) {
	switch k.What {
	case pingTimer:
		n.onPingTimer(w)
	case callTimer:
		if n.open[k.N] != nil {
			n.conclude(w, k.N)
		}
	case payloadTimer:
		n.courier.OnTimer(w, k)
	}
}
