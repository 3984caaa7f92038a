// Package central models a central index as in Napster. One well-known server knows which member
// has which object. Members register their objects with it and query it. Source: S. Saroiu, P.
// Gummadi, S. Gribble, "A Measurement Study of Peer-to-Peer File Sharing Systems", MMCN 2002,
// section 1.1.
//
// The model is optimistic: the index is a single node, number 0, that never fails and has no
// processing delay.
package central

import (
	"maps"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/model"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// index is the address of the index node.
const index model.Addr = 0

// A member sends a keepalive to the index every greetPeriod. The index drops a member and its
// objects after memberTTL without one.
const (
	greetPeriod = 30 * time.Second
	memberTTL   = 3 * greetPeriod
)

// requestTimeout is how long to wait for the index. It covers a round trip on the longest Internet
// path, or three with a new connection.
const requestTimeout = 3 * time.Second

// maxServers is how many servers of an object the index returns.
const maxServers = 100

// The timers.
const (
	greetTimer uint8 = iota
	callTimer
	payloadTimer
)

// Node is a member, or the index.
type Node struct {
	self    model.Peer
	courier model.Courier
	open    map[uint64]model.Request
	// Used only by the index:
	shelf model.Shelf
	seen  map[model.Addr]mono.Time
}

// Protocol describes the model.
func Protocol() model.Protocol {
	return model.Protocol{
		Name:   "central",
		Fixed:  1,
		New:    func(self model.Peer) model.Node { return New(self) },
		Settle: settle,
		Root:   func([]model.Peer, idspace.ID) model.Addr { return index },
	}
}

// New returns a node.
func New(self model.Peer) *Node {
	n := &Node{self: self, open: map[uint64]model.Request{}, seen: map[model.Addr]mono.Time{}}
	n.courier = model.Courier{Self: self.At, Timeout: requestTimeout, What: payloadTimer}
	return n
}

func settle(s model.Settled) {
	for _, p := range s.Peers {
		w := s.World(p.At)
		if p.At != index {
			w.SetTimer(model.Timer{What: greetTimer}, model.Jitter(w, greetPeriod))
		}
		s.Node(index).(*Node).seen[p.At] = w.Now()
	}
}

// Join sends a greeting to the index.
func (n *Node) Join(w model.World, _ []model.Peer) {
	if n.self.At != index {
		n.greet(w)
	}
}

// Leave tells the index.
func (n *Node) Leave(w model.World) { w.Send(index, bye{}) }

// Closed drops a member and its objects when its connection closes, as in Napster.
func (n *Node) Closed(_ model.World, peer model.Addr) { n.forget(peer) }

// Links returns the index or, at the index, all members.
func (n *Node) Links() []model.Addr {
	if n.self.At != index {
		return []model.Addr{index}
	}
	all := slices.Sorted(maps.Keys(n.seen))
	return slices.DeleteFunc(all, func(member model.Addr) bool { return member == index })
}

// Linked reports whether a node is one of the Links.
func (n *Node) Linked(peer model.Addr) bool {
	_, member := n.seen[peer]
	return peer != n.self.At && (peer == index || member)
}

// Member returns true, because a node can query the index without joining.
func (n *Node) Member() bool { return true }

func (n *Node) greet(w model.World) {
	w.Send(index, hello{})
	w.SetTimer(model.Timer{What: greetTimer}, model.Jitter(w, greetPeriod))
}

// Begin sends a request to the index. The index node handles its own requests locally.
func (n *Node) Begin(w model.World, r model.Request) {
	if n.courier.Begin(w, r) {
		return
	}
	n.open[r.Call] = r
	q := question{call: r.Call, op: r.Op, key: r.Key}
	if n.self.At == index {
		n.answered(w, n.answer(w, index, q))
		return
	}
	w.SetTimer(model.Timer{What: callTimer, N: r.Call}, requestTimeout)
	w.Send(index, q)
}

// Step handles a message.
func (n *Node) Step(w model.World, from model.Addr, m model.Message) {
	switch m := m.(type) {
	case hello:
		n.seen[from] = w.Now()
	case bye:
		n.forget(from)
	case question:
		w.Send(from, n.answer(w, from, m))
	case answer:
		n.answered(w, m)
	default:
		n.courier.Step(w, from, m)
	}
}

// OnTimer handles a timer.
func (n *Node) OnTimer(w model.World, k model.Timer) {
	switch k.What {
	case greetTimer:
		n.greet(w)
	case callTimer:
		if _, ok := n.open[k.N]; ok {
			delete(n.open, k.N)
			w.Done(model.Outcome{Call: k.N})
		}
	case payloadTimer:
		n.courier.OnTimer(w, k)
	}
}

// answer executes a request at the index and returns the reply.
func (n *Node) answer(w model.World, from model.Addr, q question) answer {
	n.seen[from] = w.Now()
	a := answer{call: q.call}
	switch q.op {
	case model.Publish:
		n.shelf.Put(q.key, model.Entry{Server: from, Until: model.Forever})
	case model.Unpublish:
		n.shelf.Remove(q.key, from)
	case model.Locate, model.Deliver:
		a.servers = n.servers(w, q.key)
	}
	return a
}

func (n *Node) servers(w model.World, key idspace.ID) (living []model.Addr) {
	for _, server := range n.shelf.Servers(key, w.Now()) {
		if server != index && n.seen[server].Add(memberTTL).Before(w.Now()) {
			n.forget(server)
		} else if len(living) < maxServers {
			living = append(living, server)
		}
	}
	return living
}

func (n *Node) forget(member model.Addr) {
	n.shelf.Drop(member)
	delete(n.seen, member)
}

func (n *Node) answered(w model.World, a answer) {
	r, ok := n.open[a.call]
	if !ok {
		return
	}
	delete(n.open, a.call)
	w.StopTimer(model.Timer{What: callTimer, N: a.call})
	if r.Op == model.Deliver {
		n.courier.Ship(w, r, a.servers)
		return
	}
	hops := 1
	if n.self.At == index {
		hops = 0
	}
	w.Done(model.Outcome{
		Call: r.Call, Root: index, Hops: hops, Servers: a.servers,
		OK: r.Op != model.Locate || len(a.servers) > 0, Absent: r.Op == model.Locate && len(a.servers) == 0,
	})
}
