package node

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Status is a snapshot of one node: plain data, the caller's own.
type Status struct {
	ID        idspace.ID
	Network   string
	Phase     string // idle, joining, active or leaving
	Ready     bool   // it is a member and answers as root
	Links     int    // as many as Neighbors
	LinksCap  int
	LinksMost int // the most links there have been at once
	LeafSet   []idspace.ID
	Levels    int        // levels of the neighbor map that have any neighbor
	Place     wire.Point // this node's network coordinate
	Neighbors []Neighbor
	Pointers  int // pointers kept for others
	Store     pointers.Stats
	Served    int           // objects that this node publishes
	Late      time.Duration // how late the most overdue of them is published again
	Pending   int           // envelopes that wait for an acknowledgement, a verdict or room
}

// Neighbor is one link in a Status.
type Neighbor struct {
	ID      idspace.ID
	Mine    wire.Use
	Theirs  wire.Use
	Level   int  // of the neighbor map, -1 if it is not in it
	Primary bool // first of its slot
	Leaf    bool
	Suspect bool
	Client  bool          // it is a client of this node
	RTT     time.Duration // 0 if it was never measured
}

// Status takes a snapshot at the time now.
func (n *Node) Status(now mono.Time) Status {
	s := Status{
		ID: n.cfg.Self, Network: n.cfg.Network,
		Phase: n.tables.Phase.String(), Ready: n.router.Sure(),
		LinksCap: n.links.Cap(), LinksMost: n.links.Most(),
		LeafSet: n.tables.Leaves.All(), Levels: n.tables.Map.Levels(), Place: n.links.Place(),
		Pointers: n.store.Len(), Store: n.store.Stats(), Served: n.served.Len(), Late: n.publish.Late(now), Pending: n.router.Pending(),
	}
	for _, l := range n.links.All() {
		if l.Mutual() != wire.Use_USE_NONE { // else it is a candidate that has not answered yet
			s.Neighbors = append(s.Neighbors, n.neighbor(l.ID, l.Mine, l.Theirs))
		}
	}
	s.Links = len(s.Neighbors)
	return s
}

func (n *Node) neighbor(id idspace.ID, mine, theirs wire.Use) Neighbor {
	rtt, _ := n.links.RTT(id)
	nb := Neighbor{
		ID: id, Mine: mine, Theirs: theirs, Level: -1,
		Leaf: n.tables.Leaves.Has(id), Suspect: n.links.Suspect(id), Client: n.links.IsClient(id), RTT: rtt,
	}
	if n.tables.Map.Has(id) {
		nb.Level = n.cfg.Space.CommonPrefix(n.cfg.Self, id)
		_, nb.Primary = n.tables.Map.Primary(id)
	}
	return nb
}

var _ env.Env = (*stepEnv)(nil)
