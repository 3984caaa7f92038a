package chord

import (
	"github.com/tapestry-dolr/tapestry/internal/sim/model"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// maxTries is the number of attempts after which a request fails.
const maxTries = 3

// call is a pending request of this node.
type call struct {
	request  model.Request
	external bool // started by Begin, so it ends with an Outcome
	what     requestKind
	key      idspace.ID
	finger   int
	tries    int
}

var questions = map[model.Op]requestKind{
	model.Lookup: finding, model.Publish: storing, model.Unpublish: dropping,
	model.Locate: fetching, model.Deliver: fetching,
}

// Begin starts a request.
func (n *Node) Begin(w model.World, r model.Request) {
	if n.courier.Begin(w, r) {
		return
	}
	if r.Op == model.Publish && len(n.courier.Served) == 1 {
		w.SetTimer(model.Timer{What: republishTimer}, model.Jitter(w, republishInterval))
	}
	n.call(w, r.Call, &call{request: r, external: true, what: questions[r.Op], key: r.Key})
}

// own returns a call number for a request that the node starts internally.
func (n *Node) own() uint64 {
	n.last++
	return 1<<63 | n.last
}

func (n *Node) call(w model.World, number uint64, c *call) {
	n.calls[number] = c
	n.try(w, number)
}

func (n *Node) try(w model.World, number uint64) {
	c := n.calls[number]
	c.tries++
	w.SetTimer(model.Timer{What: callTimer, N: number}, attemptTimeout)
	h := hop{call: number, what: c.what, key: c.key}
	switch {
	case n.member:
		n.route(w, h)
	case c.what == joining && len(n.seeds) > 0:
		h.origin, h.trail = n.self, []model.Addr{n.self.At}
		w.Send(n.seeds[(c.tries-1)%len(n.seeds)].At, h)
	}
}

func (n *Node) onCallTimer(w model.World, number uint64) {
	c := n.calls[number]
	switch {
	case c == nil:
	case c.tries < maxTries || c.what == joining:
		n.try(w, number)
	default:
		delete(n.calls, number)
		if c.external {
			w.Done(model.Outcome{Call: number})
		}
	}
}

func (n *Node) answered(w model.World, r reply) {
	c := n.calls[r.call]
	if c == nil {
		return
	}
	delete(n.calls, r.call)
	w.StopTimer(model.Timer{What: callTimer, N: r.call})
	switch {
	case c.what == joining:
		n.joined(w, r)
	case !c.external && c.what == finding:
		n.fixed(w, c.finger, r)
	case !c.external:
	case c.request.Op == model.Deliver:
		n.courier.Ship(w, c.request, r.servers)
	default:
		w.Done(model.Outcome{
			Call: r.call, Root: r.root.At, Hops: r.hops, Servers: r.servers,
			OK: c.what != fetching || len(r.servers) > 0, Absent: c.what == fetching && len(r.servers) == 0,
		})
	}
}

// onRepublishTimer publishes all objects again.
func (n *Node) onRepublishTimer(w model.World) {
	n.shelf.Sweep(w.Now())
	for _, key := range n.courier.Served {
		n.call(w, n.own(), &call{what: storing, key: key})
	}
	if len(n.courier.Served) > 0 {
		w.SetTimer(model.Timer{What: republishTimer}, model.Jitter(w, republishInterval))
	}
}
