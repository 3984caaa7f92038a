package chord

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/model"
)

const (
	stabilizeInterval = 30 * time.Second  // mean time between rounds, from 15 to 45 s (section V-E)
	pointerReplicas   = 4                 // nodes that store each pointer
	republishInterval = 30 * time.Second  // as in this overlay
	pointerTTL        = 105 * time.Second // as in this overlay
	attemptTimeout    = 5 * time.Second   // for each of a request's three attempts
)

// Config holds the protocol parameters. A zero field selects the default given in its comment.
type Config struct {
	Successors int // length of the successor list: 16 (the paper: O(log N); DHash: 16)
	Samples    int // candidates for a finger: 16, PNS(16); 1 is the paper's choice
}

func (c Config) withDefaults() Config {
	c.Successors = cmp.Or(c.Successors, 16)
	c.Samples = cmp.Or(c.Samples, 16)
	return c
}

// The timers.
const (
	hopTimer uint8 = iota
	callTimer
	askTimer
	stabilizeTimer
	fingerTimer
	republishTimer
	payloadTimer
)

// Node is one node of the ring.
type Node struct {
	cfg     Config
	self    model.Peer
	seeds   []model.Peer
	member  bool
	pred    model.Peer   // At is Nobody if unknown
	succ    []model.Peer // nearest first; empty if this node is alone
	fingers []model.Peer // finger i is a node at or after self + 2^i; At is Nobody if unknown
	next    int          // the next finger to fix
	pass    int          // completed passes over all fingers since joining
	last    uint64       // last sequence number used for a hop, query or internal call
	hops    map[uint64]pending
	asks    map[uint64]asked
	calls   map[uint64]*call
	shelf   model.Shelf
	courier model.Courier
}

// Protocol describes the model.
func Protocol(cfg Config) model.Protocol {
	return model.Protocol{
		Name:   "chord",
		New:    func(self model.Peer) model.Node { return New(self, cfg) },
		Settle: settle,
		Root:   Root,
	}
}

var nobody = model.Peer{At: model.Nobody}

// New returns a node.
func New(self model.Peer, cfg Config) *Node {
	n := &Node{
		cfg: cfg.withDefaults(), self: self, pred: nobody, next: idBits - 1,
		fingers: slices.Repeat([]model.Peer{nobody}, idBits),
		hops:    map[uint64]pending{}, asks: map[uint64]asked{}, calls: map[uint64]*call{},
	}
	n.courier = model.Courier{Self: self.At, Timeout: 3 * time.Second, What: payloadTimer}
	return n
}

// Links returns the nodes in the tables.
func (n *Node) Links() []model.Addr {
	var all []model.Addr
	for _, p := range append(append(slices.Clone(n.succ), n.pred), n.fingers...) {
		if p.At != model.Nobody && p.At != n.self.At {
			all = append(all, p.At)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// Member reports whether the node knows its successor, or has started the ring.
func (n *Node) Member() bool { return n.member }

// Linked reports whether a node is in the tables.
func (n *Node) Linked(peer model.Addr) bool {
	is := func(p model.Peer) bool { return p.At == peer }
	return is(n.pred) || slices.ContainsFunc(n.succ, is) || slices.ContainsFunc(n.fingers, is)
}

// Step handles a message. A node that has not joined ignores requests, so that senders with stale
// tables time out and try another node.
func (n *Node) Step(w model.World, from model.Addr, m model.Message) {
	if m, ok := m.(reply); ok {
		n.onReply(w, m)
		return
	}
	if !n.member || n.courier.Step(w, from, m) {
		return
	}
	switch m := m.(type) {
	case hop:
		n.onHop(w, from, m)
	case ack:
		n.settled(w, m.seq)
	case ask:
		n.onAsk(w, from, m)
	case state:
		n.onState(w, m)
	case notify:
		n.onNotify(w, m.peer)
	case lay:
		n.onLay(w, m)
	case leaving:
		n.onLeaving(w, m)
	}
}

// OnTimer handles a timer.
func (n *Node) OnTimer(w model.World, k model.Timer) {
	switch k.What {
	case hopTimer:
		n.onHopTimer(w, k.N)
	case callTimer:
		n.onCallTimer(w, k.N)
	case askTimer:
		n.onAskTimer(w, k.N)
	case stabilizeTimer:
		n.onStabilizeTimer(w)
	case fingerTimer:
		n.onFingerTimer(w)
	case republishTimer:
		n.onRepublishTimer(w)
	case payloadTimer:
		n.courier.OnTimer(w, k)
	}
}

// Closed does nothing, because a closed connection does not imply that the peer has failed.
func (n *Node) Closed(model.World, model.Addr) {}

// timeout returns how long to wait for a neighbor's reply: four RTTs, but at least 500 ms. Without
// an open connection, the timeout must also cover the dial.
func (n *Node) timeout(w model.World, to model.Addr) time.Duration {
	if rtt := w.RTT(to); rtt > 0 {
		return max(500*time.Millisecond, 4*rtt)
	}
	return 3 * time.Second
}

// forget removes an unresponsive node from all tables (section V-D).
func (n *Node) forget(w model.World, at model.Addr) {
	n.succ = slices.DeleteFunc(n.succ, func(p model.Peer) bool { return p.At == at })
	for i := range n.fingers {
		if n.fingers[i].At == at {
			n.fingers[i] = nobody
		}
	}
	if n.pred.At == at {
		n.pred = nobody
	}
	if len(n.succ) == 0 { // fall back to the closest remaining finger
		for _, p := range n.fingers {
			if p.At != model.Nobody && p.At != n.self.At {
				n.succ = []model.Peer{p}
				break
			}
		}
	}
	w.Close(at)
}
