package node

import (
	"github.com/tapestry-dolr/tapestry/heartbeat"
	"github.com/tapestry-dolr/tapestry/heartbeat/membership"
	"github.com/tapestry-dolr/tapestry/locate"
	"github.com/tapestry-dolr/tapestry/locate/messages"
	"github.com/tapestry-dolr/tapestry/locate/vicinity"
	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish"
	"github.com/tapestry-dolr/tapestry/publish/placement"
	"github.com/tapestry-dolr/tapestry/routing"
	"github.com/tapestry-dolr/tapestry/routing/holecheck"
	"github.com/tapestry-dolr/tapestry/routing/multicast"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// build creates the state machines and registers the handler for each kind of routed request.
func (n *Node) build() (err error) {
	evidence := n.cfg.Absence
	evidence.Space, evidence.Self, evidence.Reached = n.cfg.Space, n.cfg.Self, n.reached
	n.absence = absence.New(evidence)
	n.router = routing.New(n.cfg.Routing, n.tables, n.links)
	n.heartbeat = heartbeat.New(n.cfg.Heartbeat, n.links)
	n.membership, err = membership.New(n.cfg.Membership, membership.Deps{
		Tables: n.tables, Links: n.links, Router: n.router, Own: n.cfg.Record, Group: n.cfg.Group, Same: n.cfg.Same,
		Absence: n.absence,
	})
	if err != nil {
		return err
	}
	below := placement.Deps{Router: n.router, Tables: n.tables, Links: n.links, Store: n.store, Isolated: n.router.Unsure}
	below.Peers, below.Tiers = n.membership, n.router.Tiers
	if n.cfg.Group != nil {
		below.Network = n.membership.Network
	}
	n.placement = placement.New(n.cfg.Placement, below)
	n.publish = publish.New(n.cfg.Publish, publish.Deps{
		Router: n.router, Placement: n.placement, Runs: n.placement, Store: n.store, Served: n.served, Directory: n.membership,
	})
	n.placement.SetPublisher(n.publish)
	n.placement.SetRunPublisher(n.publish)
	n.holeCheck = holecheck.New(n.tables, n.membership.Record, n.membership.Reaches, n.links.SmoothedRTT)
	n.router.SetGuard(n.holeCheck)
	n.locate = locate.New(n.cfg.Locate, locate.Deps{
		Router: n.router, Links: n.links, Store: n.store, Placement: n.placement, Directory: n.membership, Absence: n.absence,
		View: &vicinity.View{
			Links: n.links, Router: n.router, Tables: n.tables, Members: n.membership,
			Successors: placement.SuccessorCopies, CheckHoles: n.checkHoles,
		},
	})
	n.messages = messages.New(n.cfg.Messages, messages.Deps{
		Router: n.router, Links: n.links, Served: n.served, Store: n.store, IsClient: func() bool { return n.tables.Client },
		Routers: n.routers,
	})
	n.multicast = multicast.New(n.cfg.Multicast, multicast.Deps{
		Tables: n.tables, Links: n.links, Router: n.router, Clients: multicastClients{n},
		Members: multicastMembers{n.membership, n.links}, Absence: n.absence,
	})

	n.router.Serve(wire.BodyKind_BODY_JOIN, n.membership)
	n.router.Serve(wire.BodyKind_BODY_SELF_PROBE, n.membership.SelfProbes())
	n.router.Serve(wire.BodyKind_BODY_PUBLISH, n.publish)
	n.router.Serve(wire.BodyKind_BODY_LOCATE, n.locate)
	n.router.Serve(wire.BodyKind_BODY_MESSAGE, n.messages)
	return nil
}

func (n *Node) checkHoles(e env.Env, key idspace.ID) (empty, pending bool) {
	found, _ := n.holeCheck.Judge(e, key, nil)
	return found == routing.HolesEmpty, found == routing.HolesAsked
}

// multicastClients implements multicast.Clients.
type multicastClients struct{ *Node }

func (n multicastClients) Has(id idspace.ID) bool { return n.links.IsClient(id) }

func (n multicastClients) All() (ids []idspace.ID) {
	for _, l := range n.links.All() {
		if l.Client {
			ids = append(ids, l.ID)
		}
	}
	return ids
}

// multicastMembers implements multicast.Members.
type multicastMembers struct {
	*membership.Member
	links *links.Table
}

func (n multicastMembers) CanRelay(from, to idspace.ID) bool {
	return from != to && n.links.Linked(from) && !n.links.IsClient(from) && n.links.Linked(to)
}

// routers returns the routers of this node, which must be a client.
func (n *Node) routers() (ids []idspace.ID) {
	for _, neighbor := range n.tables.Map.All() {
		ids = append(ids, neighbor.ID)
	}
	return ids
}
