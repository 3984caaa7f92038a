// Package node builds the machines of one node, and gives each message, timer and local message to
// the machine that serves it (dispatch.go). A Node has no logic of its own.
//
// The host calls Start once and then Step, Local and OnTimer, one at a time. Machines talk to each
// other by env.Post. Before one of these methods returns, node dispatches all that was posted, in
// order.
//
// A Node also answers questions of the host and the simulator about its state: a Status with each
// Neighbor, what it publishes, its tables (status.go, queries.go). Warm lets a simulation begin
// with a settled overlay; each Seat is a neighbor of it.
//
// Invariants: a dispatch arm is one call, or one for each machine; nothing posted is left when a
// method returns.
//
// Layer 6: imports all machines; internal/host/p2p and the simulator import it.
package node

import (
	"fmt"

	"github.com/tapestry-dolr/tapestry/heartbeat"
	"github.com/tapestry-dolr/tapestry/internal/core/holecheck"
	"github.com/tapestry-dolr/tapestry/internal/core/links"
	"github.com/tapestry-dolr/tapestry/internal/core/membership"
	"github.com/tapestry-dolr/tapestry/internal/core/messages"
	"github.com/tapestry-dolr/tapestry/internal/core/multicast"
	"github.com/tapestry-dolr/tapestry/internal/core/placement"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/locate"
	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/publish"
	"github.com/tapestry-dolr/tapestry/routing"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// Node is one node of the overlay, without its host. It is not safe for concurrent use.
type Node struct {
	cfg    Config
	tables *surrogate.Tables
	links  *links.Table
	store  *pointers.Store
	served *pointers.Served

	router     *routing.Router
	heartbeat  *heartbeat.Monitor
	membership *membership.Member
	placement  *placement.Placer
	publish    *publish.Publisher
	locate     *locate.Locator
	messages   *messages.Carrier
	multicast  *multicast.Caster
	holeCheck  *holecheck.Asker

	env     stepEnv
	checker checker
}

// stepEnv is the Env of one step: the host, and the local messages posted in the step.
type stepEnv struct {
	env.World
	posted []env.Local
}

func (s *stepEnv) Post(m env.Local) { s.posted = append(s.posted, m) }

// New builds a node. Config's zero fields take their defaults.
func New(cfg Config) (*Node, error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	n := &Node{
		cfg:   cfg,
		links: links.New(cfg.Links),
		tables: &surrogate.Tables{
			Space: cfg.Space, Self: cfg.Self,
			Map:    neighbormap.New(cfg.Space, cfg.Self, cfg.PerSlot),
			Leaves: leafset.New(cfg.Self, cfg.LeafSide),
		},
		store:  pointers.New(cfg.Self, cfg.Pointers),
		served: pointers.NewServed(cfg.Pointers),
	}
	if err := n.build(); err != nil {
		return nil, fmt.Errorf("node: %w", err)
	}
	n.cfg.Publish.FromLastRun = nil // publish has taken them
	return n, nil
}

// ID returns the node's identifier.
func (n *Node) ID() idspace.ID { return n.cfg.Self }

// Start sets the first timers.
func (n *Node) Start(w env.World) {
	defer n.endStep(n.beginStep(w))
	n.heartbeat.Start(&n.env)
	n.messages.Start(&n.env)
}

// Step takes a message from a peer. The host has authenticated the peer and checked every
// signature in the message.
func (n *Node) Step(w env.World, from idspace.ID, m wire.Message) {
	for more := n.Begin(w, from, m); more; {
		more = n.Continue(w, from)
	}
}

// Begin is Step for a host that has something else to do between the portions of a message that
// takes long. If more is true, the host calls Continue until that returns false. Before, it hands
// over no other message of that peer that is about pointers.
func (n *Node) Begin(w env.World, from idspace.ID, m wire.Message) (more bool) {
	defer n.endStep(n.beginStep(w))
	earlier := n.placement.Unfinished(from)
	n.heartbeat.OnTraffic(&n.env, from)
	n.dispatch(&n.env, from, m)
	return !earlier && n.placement.Unfinished(from)
}

// Continue does the next portion of a peer's message.
func (n *Node) Continue(w env.World, from idspace.ID) (more bool) {
	defer n.endStep(n.beginStep(w))
	n.placement.Continue(&n.env, from)
	return n.placement.Unfinished(from)
}

// Local takes a request of the application, or what the host tells.
func (n *Node) Local(w env.World, l env.Local) {
	defer n.endStep(n.beginStep(w))
	n.env.Post(l)
}

// OnTimer is called when a timer of one of the machines is due.
func (n *Node) OnTimer(w env.World, k env.TimerKey) {
	defer n.endStep(n.beginStep(w))
	switch k.Machine {
	case env.Routing:
		n.router.OnTimer(&n.env, k)
	case env.Heartbeat:
		n.heartbeat.OnTimer(&n.env, k)
	case env.Membership:
		n.membership.OnTimer(&n.env, k)
	case env.Placement:
		n.placement.OnTimer(&n.env, k)
	case env.Publish:
		n.publish.OnTimer(&n.env, k)
	case env.Locate:
		n.locate.OnTimer(&n.env, k)
	case env.Messages:
		n.messages.OnTimer(&n.env, k)
	case env.Multicast:
		n.multicast.OnTimer(&n.env, k)
	case env.Witness:
		n.holeCheck.OnTimer(&n.env, k)
	}
}

// beginStep begins a step. If this node has not run for a while, its machines hear that first, so
// that they doubt what they believe before they act.
func (n *Node) beginStep(w env.World) env.Env {
	n.env.World = w
	n.heartbeat.Awake(&n.env)
	n.dispatchPosted(&n.env)
	return &n.env
}

// dispatchPosted dispatches what the machines have posted, and what they post meanwhile.
func (n *Node) dispatchPosted(e env.Env) {
	for i := 0; i < len(n.env.posted); i++ {
		n.local(e, n.env.posted[i])
	}
	clear(n.env.posted)
	n.env.posted = n.env.posted[:0]
	if cap(n.env.posted) > maxPostBuffer {
		n.env.posted = nil
	}
}

// maxPostBuffer is the largest buffer for local messages that is used again. A few steps post
// hundreds, and would leave each node with a large buffer.
const maxPostBuffer = 32

// endStep ends a step: nothing posted is left.
func (n *Node) endStep(e env.Env) {
	n.dispatchPosted(e)
	if invariants {
		n.checkStep()
	}
}
