package kademlia

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/model"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// The defaults of go-libp2p-kad-dht and go-libp2p.
const (
	bucketSize  = 20               // k; also the number of nodes with a provider record
	alpha       = 10               // concurrent RPCs per lookup
	beta        = 3                // nearest nodes that must have answered before a lookup ends
	dialTimeout = 15 * time.Second // RPC timeout if a dial is needed
	readTimeout = 10 * time.Second // RPC timeout on an open connection
	highWater   = 192              // connections at which the connection manager begins to close some
	lowWater    = 160              // connections at which it stops
)

// Config holds the protocol parameters. Zero means the default of go-libp2p-kad-dht.
type Config struct {
	Refresh   time.Duration // between two refreshes of all buckets: 10 min
	Validity  time.Duration // TTL of a provider record: 48 h
	Reprovide time.Duration // between two publishes of an object: 22 h
}

func (c Config) withDefaults() Config {
	c.Refresh = cmp.Or(c.Refresh, 10*time.Minute)
	c.Validity = cmp.Or(c.Validity, 48*time.Hour)
	c.Reprovide = cmp.Or(c.Reprovide, 22*time.Hour)
	return c
}

// The timers.
const (
	rpcTimer uint8 = iota
	joinTimer
	refreshTimer
	reprovideTimer
	payloadTimer
)

// Node is one node of the DHT.
type Node struct {
	cfg     Config
	self    model.Peer
	seeds   []model.Peer
	table   table
	conns   map[model.Addr]mono.Time // open connections, and when each was last used
	queries map[uint64]*query
	rpcs    map[uint64]rpc
	last    uint64 // last number given to a query or RPC
	shelf   model.Shelf
	courier model.Courier
	stale   int // the next bucket to refresh
}

type rpc struct {
	to    model.Peer
	query uint64 // 0: it belongs to no query
}

// Protocol describes the model.
func Protocol(cfg Config) model.Protocol {
	return model.Protocol{
		Name:   "kademlia",
		New:    func(self model.Peer) model.Node { return New(self, cfg) },
		Settle: settle,
		Root:   Root,
	}
}

// New returns a node.
func New(self model.Peer, cfg Config) *Node {
	n := &Node{cfg: cfg.withDefaults(), self: self}
	n.table = table{self: self.ID}
	n.conns, n.queries, n.rpcs = map[model.Addr]mono.Time{}, map[uint64]*query{}, map[uint64]rpc{}
	n.courier = model.Courier{Self: self.At, Timeout: dialTimeout, What: payloadTimer}
	return n
}

// Begin starts a request. Provider records cannot be withdrawn, so Unpublish removes the object
// locally but reports failure: remote records stay until they expire.
func (n *Node) Begin(w model.World, r model.Request) {
	had := n.courier.Has(r.Key)
	if n.courier.Begin(w, r) {
		return
	}
	switch r.Op {
	case model.Publish:
		if !had {
			n.keepProviding(w)
		}
	case model.Unpublish:
		n.shelf.Remove(r.Key, n.self.At)
		w.Done(model.Outcome{Call: r.Call})
		return
	}
	n.start(w, &query{request: r, target: r.Key, external: true})
}

// Step handles a message.
func (n *Node) Step(w model.World, from model.Addr, m model.Message) {
	n.touch(w, from)
	switch m := m.(type) {
	case find:
		n.onFind(w, m)
	case found:
		n.onFound(w, m)
	case addProvider:
		n.table.add(m.from, w.Now())
		n.shelf.Put(m.key, model.Entry{Server: m.from.At, Until: w.Now().Add(n.cfg.Validity)})
	default:
		n.courier.Step(w, from, m)
	}
}

// OnTimer handles a timer.
func (n *Node) OnTimer(w model.World, k model.Timer) {
	switch k.What {
	case rpcTimer:
		n.onTimeout(w, k.N)
	case joinTimer:
		n.onJoinTimer(w)
	case refreshTimer:
		n.onRefreshTimer(w)
	case reprovideTimer:
		n.onReprovideTimer(w)
	case payloadTimer:
		n.courier.OnTimer(w, k)
	}
}

// onFind replies with the nearest known peers and, if requested, the providers of the key.
func (n *Node) onFind(w model.World, m find) {
	reply := found{rpc: m.rpc, closer: n.table.nearest(m.target, bucketSize)}
	if m.providers {
		reply.servers = n.shelf.Servers(m.target, w.Now())
		reply.servers = reply.servers[:min(len(reply.servers), bucketSize)]
	}
	reply.closer = slices.DeleteFunc(reply.closer, func(p model.Peer) bool { return p == m.from })
	w.Send(m.from.At, reply)
	n.table.add(m.from, w.Now())
}

// ask sends an RPC and starts its timeout.
func (n *Node) ask(w model.World, to model.Peer, query uint64, m find) {
	n.last++
	m.rpc, m.from = n.last, n.self
	n.rpcs[n.last] = rpc{to: to, query: query}
	timeout := dialTimeout
	if w.RTT(to.At) > 0 {
		timeout = readTimeout
	}
	w.SetTimer(model.Timer{What: rpcTimer, N: n.last}, timeout)
	n.touch(w, to.At)
	w.Send(to.At, m)
}

func (n *Node) onFound(w model.World, m found) {
	r, ok := n.rpcs[m.rpc]
	if !ok {
		return
	}
	delete(n.rpcs, m.rpc)
	w.StopTimer(model.Timer{What: rpcTimer, N: m.rpc})
	n.table.add(r.to, w.Now())
	if q := n.queries[r.query]; q != nil {
		q.answered(n.self, r.to, m)
		n.advance(w, r.query)
	}
}

// onTimeout removes an unresponsive peer from the table, as query.go of go-libp2p-kad-dht does.
func (n *Node) onTimeout(w model.World, number uint64) {
	r, ok := n.rpcs[number]
	if !ok {
		return
	}
	delete(n.rpcs, number)
	n.table.remove(r.to.At)
	delete(n.conns, r.to.At)
	w.Close(r.to.At)
	if q := n.queries[r.query]; q != nil {
		q.set(r.to, unreachable)
		n.advance(w, r.query)
	}
}
