package node

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// Active reports whether this node is a member.
func (n *Node) Active() bool { return n.router.Active() }

// Linked reports whether there is a link with a node: one of the two uses it.
func (n *Node) Linked(id idspace.ID) bool { return n.links.Linked(id) }

// Known returns which record of a node this one has.
func (n *Node) Known(id idspace.ID) wire.Stamp { return n.membership.Known(id) }

// Uses yields the neighbors that this node uses, and what for.
func (n *Node) Uses(yield func(idspace.ID, wire.Use) bool) {
	for _, l := range n.links.All() {
		if l.Mine != wire.Use_USE_NONE && !yield(l.ID, l.Mine) {
			return
		}
	}
}

// NextHop returns the step that a route to key would take from here.
func (n *Node) NextHop(key idspace.ID) surrogate.Hop { return n.router.Next(key) }

// Answers reports whether this node is the root of key, as far as it knows, and lists up to most of
// the nodes that would be root after it.
func (n *Node) Answers(key idspace.ID, most int) (heirs []idspace.ID, root bool) {
	if !n.Active() || n.NextHop(key).Rule != wire.Rule_RULE_ROOT {
		return nil, false
	}
	return n.tables.Heirs(key, most), true
}

// Tables returns the neighbor map and the leaf set, for tests and the simulator to read.
func (n *Node) Tables() *surrogate.Tables { return n.tables }

// Pointers returns the pointers stored for others, for tests and the simulator to read.
func (n *Node) Pointers() *pointers.Store { return n.store }

// Published lists what this node publishes, from a key on and at most so many. There may be
// millions.
func (n *Node) Published(from pointers.Key, most int) (keys []pointers.Key) {
	for o := range n.served.From(from) {
		if len(keys) == most {
			break
		}
		keys = append(keys, o.Key())
	}
	return keys
}

// Publishes reports whether this node publishes the object of key.
func (n *Node) Publishes(key pointers.Key) bool { return n.served.Has(key) }

// Stands reports whether enough roots have acknowledged the object of key since this node was
// started.
func (n *Node) Stands(key pointers.Key) bool {
	o := n.served.Find(key)
	return o != nil && o.Placed
}

// MayBeCutOff reports whether this node has lost most of its neighbors within d. What it takes for
// the overlay may be a small part of it then.
func (n *Node) MayBeCutOff(d time.Duration) bool {
	return n.env.World != nil && n.links.MostlyLost(d, n.env.Now())
}

// Neighborhood returns the records of up to most neighbors by which this node could join again
// after a restart: the leaf set, then the primaries of the map from the lowest level up, which are
// spread over the overlay.
func (n *Node) Neighborhood(most int) (records []*wire.SignedRecord) {
	seen := map[idspace.ID]bool{}
	add := func(id idspace.ID) {
		r := n.membership.Record(id)
		if r != nil && !seen[id] && len(records) < most {
			seen[id] = true
			records = append(records, r)
		}
	}
	for _, id := range n.tables.Leaves.Nearest(most / 4) {
		add(id)
	}
	for _, nb := range n.tables.Map.All() {
		if _, primary := n.tables.Map.Primary(nb.ID); primary {
			add(nb.ID)
		}
	}
	for _, id := range n.tables.Leaves.All() {
		add(id)
	}
	return records
}
