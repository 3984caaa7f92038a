package chord

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/sim/model"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// hopLimit is the hop count at which a looping request is dropped.
const hopLimit = 40

// maxServers is the maximum number of servers in a reply.
const maxServers = 20

// pending is a hop that is not acknowledged yet.
type pending struct {
	to    model.Addr
	hop   hop
	tried []model.Addr
	back  bool // to the predecessor
}

// route starts routing a request that originates at this node.
func (n *Node) route(w model.World, h hop) {
	h.origin = n.self
	n.forward(w, h, nil)
}

// forward handles a request locally if this node is the key's successor. Otherwise it forwards the
// request to a node that is not in tried.
func (n *Node) forward(w model.World, h hop, tried []model.Addr) {
	if h.what == joining { // skip the joiner, which may still be in the tables from an earlier run
		tried = append(tried, h.origin.At)
	}
	to, last := n.nextHop(h.key, tried)
	switch {
	case to == n.self.At:
		n.handle(w, h)
	case to == model.Nobody || len(h.trail) == hopLimit:
	default:
		h.last = last
		n.send(w, pending{to: to, hop: h, tried: tried})
	}
}

// send sends a request to the next hop and starts its acknowledgement timer.
func (n *Node) send(w model.World, p pending) {
	n.last++
	p.hop.seq = n.last
	n.hops[n.last] = p
	h := p.hop
	h.trail = append(slices.Clip(h.trail), n.self.At)
	w.SetTimer(model.Timer{What: hopTimer, N: h.seq}, n.timeout(w, p.to))
	w.Send(p.to, h)
}

// nextHop is find_successor and closest_preceding_node of figure 5. It returns the key's successor
// if this node knows it (last). Otherwise it returns the node in the tables that is closest before
// the key.
func (n *Node) nextHop(key idspace.ID, tried []model.Addr) (to model.Addr, last bool) {
	if len(n.succ) == 0 || (n.pred.At != model.Nobody && within(key, n.pred.ID, n.self.ID)) {
		return n.self.At, true
	}
	for _, p := range n.succ {
		if within(key, n.self.ID, p.ID) && !slices.Contains(tried, p.At) {
			return p.At, true
		}
	}
	best, far := nobody, idspace.ID{}
	consider := func(p model.Peer) {
		if p.At == model.Nobody || p.At == n.self.At || !within(p.ID, n.self.ID, key) || slices.Contains(tried, p.At) {
			return
		}
		if d := idspace.Clockwise(n.self.ID, p.ID); idspace.Compare(d, far) > 0 {
			best, far = p, d
		}
	}
	for _, p := range n.fingers {
		consider(p)
	}
	for _, p := range n.succ {
		consider(p)
	}
	return best.At, false
}

func (n *Node) onHop(w model.World, from model.Addr, h hop) {
	w.Send(from, ack{seq: h.seq})
	switch {
	case !h.last:
		n.forward(w, h, nil)
	case n.endsHere(h):
		n.handle(w, h)
	default: // the sender's successor list is stale: a node has joined in between
		n.send(w, pending{to: n.pred.At, hop: h, back: true})
	}
}

// endsHere reports whether this node handles a last hop, instead of passing it to its predecessor.
func (n *Node) endsHere(h hop) bool {
	if n.pred.At == model.Nobody || len(h.trail) == hopLimit {
		return true
	}
	predecessorJoins := n.pred.At == h.origin.At && h.what == joining
	return within(h.key, n.pred.ID, n.self.ID) || predecessorJoins
}

func (n *Node) settled(w model.World, seq uint64) {
	delete(n.hops, seq)
	w.StopTimer(model.Timer{What: hopTimer, N: seq})
}

// onHopTimer reroutes a request whose hop was not acknowledged.
func (n *Node) onHopTimer(w model.World, seq uint64) {
	p, ok := n.hops[seq]
	if !ok {
		return
	}
	delete(n.hops, seq)
	n.forget(w, p.to)
	if p.back {
		n.handle(w, p.hop)
		return
	}
	n.forward(w, p.hop, append(p.tried, p.to))
}

// handle serves a request at the key's successor.
func (n *Node) handle(w model.World, h hop) {
	r := reply{call: h.call, root: n.self, hops: len(h.trail), back: h.trail}
	switch h.what {
	case joining, finding:
		r.succ = slices.Clone(n.succ)
	case storing:
		n.replicate(w, lay{key: h.key, entry: model.Entry{Server: h.origin.At, Until: w.Now().Add(pointerTTL)}})
	case dropping:
		n.replicate(w, lay{key: h.key, entry: model.Entry{Server: h.origin.At}, drop: true})
	case fetching:
		r.servers = n.shelf.Servers(h.key, w.Now())
		r.servers = r.servers[:min(len(r.servers), maxServers)]
	}
	n.onReply(w, r)
}

// onReply forwards a reply along its return path, or completes the call at the origin.
func (n *Node) onReply(w model.World, r reply) {
	if len(r.back) == 0 {
		n.answered(w, r)
		return
	}
	to := r.back[len(r.back)-1]
	r.back = r.back[:len(r.back)-1]
	w.Send(to, r)
}

// replicate stores or removes a pointer at this node and its first successors.
func (n *Node) replicate(w model.World, l lay) {
	n.onLay(w, l)
	for _, p := range n.succ[:min(pointerReplicas-1, len(n.succ))] {
		w.Send(p.At, l)
	}
}

func (n *Node) onLay(_ model.World, l lay) {
	if l.drop {
		n.shelf.Remove(l.key, l.entry.Server)
		return
	}
	n.shelf.Put(l.key, l.entry)
}
