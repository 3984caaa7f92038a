package node

import (
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// Status is a snapshot of a node's state. It shares no memory with the node.
type Status struct {
	ID         idspace.ID
	Network    string
	Phase      string // membership phase, such as idle, joining, active or leaving
	Ready      bool   // the node is a member and answers as root
	Links      int    // number of links, equal to len(Neighbors)
	LinksCap   int
	MaxClients int
	LinksMost  int // peak number of links
	LeafSet    []idspace.ID
	Levels     int        // number of neighbor map levels in use
	Place      wire.Point // this node's network coordinate
	Neighbors  []Neighbor
	Pointers   int // number of pointers stored
	Store      pointers.Stats
	Served     int           // number of objects that this node publishes
	Late       time.Duration // delay of the most overdue republish
	Pending    int           // routed messages that wait for an ack, a probe or send capacity
}

// Neighbor describes one link in a Status.
type Neighbor struct {
	ID      idspace.ID
	Mine    wire.Use
	Theirs  wire.Use
	Level   int  // level in the neighbor map; -1 if not in the map
	Primary bool // the neighbor is first in its slot
	Leaf    bool
	Suspect bool
	Client  bool          // the neighbor is a client of this node
	RTT     time.Duration // its distance; 0 if not measured
}

// Status returns a snapshot of the node's state at time now.
func (n *Node) Status(now mono.Time) Status {
	s := Status{
		ID: n.cfg.Self, Network: n.cfg.Network,
		Phase: n.tables.Phase.String(), Ready: n.router.Sure(),
		LinksCap: n.links.Cap(), MaxClients: n.links.MaxClients(), LinksMost: n.links.Most(),
		LeafSet: n.tables.Leaves.All(), Levels: n.tables.Map.Levels(), Place: n.links.Place(),
		Pointers: n.store.Len(), Store: n.store.Stats(), Served: n.served.Len(), Late: n.publish.Late(now), Pending: n.router.Pending(),
	}
	for _, l := range n.links.All() {
		if l.Used() { // skip links that neither side uses yet, such as pending probes
			s.Neighbors = append(s.Neighbors, n.neighbor(l))
		}
	}
	s.Links = len(s.Neighbors)
	return s
}

func (n *Node) neighbor(l *links.Link) Neighbor {
	rtt, _ := l.RTT()
	nb := Neighbor{
		ID: l.ID, Mine: l.Mine, Theirs: l.Theirs, Level: -1,
		Leaf: n.tables.Leaves.Has(l.ID), Suspect: l.Suspect, Client: l.Client, RTT: rtt,
	}
	if n.tables.Map.Has(l.ID) {
		nb.Level = n.tables.LevelOf(l.ID)
		_, nb.Primary = n.tables.Map.Primary(l.ID)
	}
	return nb
}

var _ env.Env = (*stepEnv)(nil)
