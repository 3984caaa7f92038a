package flood

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/model"
)

// maxKnown is the size of the address cache, and pongAddresses the number of addresses in a pong.
const (
	maxKnown      = 50
	pongAddresses = 10
)

// Join asks the seeds to become neighbors, and for addresses.
func (n *Node) Join(w model.World, seeds []model.Peer) {
	for _, s := range seeds {
		n.learn(s.At)
	}
	n.seek(w)
	w.SetTimer(model.Timer{What: pingTimer}, time.Second)
}

// Leave sends a bye message to every neighbor.
func (n *Node) Leave(w model.World) {
	for _, b := range n.neighbors {
		w.Send(b.at, bye{})
	}
}

// Closed drops a neighbor whose connection has closed.
func (n *Node) Closed(_ model.World, peer model.Addr) { n.removeNeighbor(peer) }

func (n *Node) heard(w model.World, from model.Addr) {
	for i := range n.neighbors {
		if n.neighbors[i].at == from {
			n.neighbors[i].heard = w.Now()
		}
	}
}

// learn adds an address to the cache as its most recent entry.
func (n *Node) learn(at model.Addr) {
	if at == n.self.At {
		return
	}
	n.known = slices.DeleteFunc(n.known, func(a model.Addr) bool { return a == at })
	n.known = append(n.known, at)
	if len(n.known) > maxKnown {
		n.known = n.known[1:]
	}
}

// seek invites cached addresses to become neighbors, one for each missing neighbor.
func (n *Node) seek(w model.World) {
	order := w.Rand().Perm(len(n.known))
	for lack := targetDegree - len(n.neighbors); lack > 0 && len(order) > 0; order = order[1:] {
		if at := n.known[order[0]]; !n.Linked(at) {
			w.Send(at, ping{wants: true})
			lack--
		}
	}
}

// onPing replies with cached addresses. It accepts a request to become a neighbor while the degree
// is below maxDegree.
func (n *Node) onPing(w model.World, from model.Addr, p ping) {
	accepted := n.Linked(from)
	if p.wants && !accepted && len(n.neighbors) < maxDegree {
		n.addNeighbor(w, from)
		accepted = true
	}
	reply := pong{accepted: accepted, known: slices.Clone(n.known[max(0, len(n.known)-pongAddresses):])}
	n.learn(from)
	w.Send(from, reply)
}

func (n *Node) onPong(w model.World, from model.Addr, p pong) {
	for _, at := range p.known {
		n.learn(at)
	}
	switch {
	case p.accepted && !n.Linked(from) && len(n.neighbors) < maxDegree:
		n.addNeighbor(w, from)
	case p.accepted && !n.Linked(from):
		w.Send(from, bye{})
	case !p.accepted && n.Linked(from):
		n.removeNeighbor(from)
	}
}

// onPingTimer pings the neighbors, drops unresponsive ones, and looks for replacements.
func (n *Node) onPingTimer(w model.World) {
	for _, b := range slices.Clone(n.neighbors) {
		if b.heard.Add(3 * pingInterval).Before(w.Now()) {
			n.removeNeighbor(b.at)
			w.Close(b.at)
			continue
		}
		w.Send(b.at, ping{})
	}
	n.seek(w)
	w.SetTimer(model.Timer{What: pingTimer}, model.Jitter(w, pingInterval))
}
