package node

import (
	"github.com/tapestry-dolr/tapestry/internal/core/placement"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/publish"
)

// Catalogs gives the host's catalog service access to the core, for the duration of one step.
type Catalogs struct {
	Env       env.Env
	Publisher *publish.Publisher // signs the own catalog
	Placer    *placement.Placer  // stores the catalogs of other servers
	Served    *pointers.Served

	node *Node
}

// StepCatalogs runs f as one step.
func (n *Node) StepCatalogs(w env.World, f func(Catalogs)) {
	e := n.beginStep(w)
	defer n.endStep(e)
	f(Catalogs{e, n.publish, n.placement, n.served, n})
}

// Overlay describes the overlay as far as it concerns this node's catalog.
type Overlay struct {
	// Members are the members of the leaf set that store catalogs, and their generations.
	Members map[idspace.ID]uint64
	// Joined is set if this node is a member or a client, and is not isolated.
	Joined bool
	// Small is set if Members are all the other members, so that a catalog can replace pointers.
	Small bool
}

// Overlay returns the current state of the overlay.
func (c Catalogs) Overlay() Overlay {
	n := c.node
	o := Overlay{Members: make(map[idspace.ID]uint64), Joined: n.router.Sure()}
	if n.tables.Client {
		return o
	}
	known, few := n.fewMembers()
	for _, id := range known {
		if record := n.record(id); record.Understands(wire.Catalogs) {
			o.Members[id] = record.Generation
		}
	}
	o.Small = few && len(o.Members) == len(known)
	return o
}

// fewMembers returns all other members, if they fit in the leaf set. Otherwise it returns the leaf
// set. A leaf set that is not full contains all members, except while it is being repaired. The map
// then shows that there are more.
func (n *Node) fewMembers() (members []idspace.ID, few bool) {
	leaves := n.tables.Leaves
	members = leaves.All()
	for _, nb := range n.tables.Map.All() {
		if !leaves.Has(nb.ID) {
			members = append(members, nb.ID)
		}
	}
	if len(members) >= 2*n.cfg.LeafSide {
		return leaves.All(), false
	}
	return members, true
}

// Accepts reports whether this node accepts updates from a server: a neighboring member, or one
// that was when it sent the catalog.
func (c Catalogs) Accepts(server idspace.ID) bool {
	n := c.node
	return n.links.Linked(server) && !n.links.IsClient(server) || n.store.HeldCatalog(server) != nil
}

// Probe has the failure detector check a neighbor now.
func (c Catalogs) Probe(id idspace.ID) { c.Env.Post(&env.Unheard{Peer: id}) }
