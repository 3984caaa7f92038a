package node

import (
	"github.com/tapestry-dolr/tapestry/protocol/catalog"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// Active reports whether this node is a member.
func (n *Node) Active() bool { return n.router.Active() }

// Pending returns the number of envelopes that have not been acknowledged by their next hops.
func (n *Node) Pending() int { return n.router.Pending() }

// Linked reports whether this node has a link to node id, used by either side.
func (n *Node) Linked(id idspace.ID) bool { return n.links.Linked(id) }

// LinkCount returns the number of links.
func (n *Node) LinkCount() int { return n.links.Count() }

// LinkedMembers returns the members to which this node has a link that either side uses.
func (n *Node) LinkedMembers() (ids []idspace.ID) {
	for _, l := range n.links.All() {
		if !l.Client && l.Used() {
			ids = append(ids, l.ID)
		}
	}
	return ids
}

// Suspects reports whether node id has recently failed to respond.
func (n *Node) Suspects(id idspace.ID) bool { return n.links.Suspect(id) }

// Known returns the generation and version of the cached record of node id, or the zero Stamp if no
// record is cached.
func (n *Node) Known(id idspace.ID) wire.Stamp { return n.membership.Known(id) }

// Uses yields each neighbor in this node's routing tables, and what this node uses the link for.
func (n *Node) Uses(yield func(idspace.ID, wire.Use) bool) {
	for _, l := range n.links.All() {
		if l.UsedByUs() && !yield(l.ID, l.Mine) {
			return
		}
	}
}

// NextHop returns the next hop from this node towards key.
func (n *Node) NextHop(key idspace.ID) surrogate.Hop { return n.router.Next(key) }

// Answers reports whether this node considers itself the root of key. If so, it also returns up to
// limit successors: the nodes that would become root after it, in order.
func (n *Node) Answers(key idspace.ID, limit int) (successors []idspace.ID, root bool) {
	if !n.Active() || n.NextHop(key).Rule != wire.Rule_RULE_ROOT {
		return nil, false
	}
	return n.tables.Heirs(key, limit), true
}

// Tables returns the neighbor map and the leaf set, for inspection by tests and the simulator.
func (n *Node) Tables() *surrogate.Tables { return n.tables }

// Pointers returns the pointer store, for inspection by tests and the simulator.
func (n *Node) Pointers() *pointers.Store { return n.store }

// A Server is a node for which this one stores pointers.
type Server struct {
	ID     idspace.ID
	Record *wire.NodeRecord
}

// Servers returns the live and the dead servers of key; see pointers.Store.Servers.
func (n *Node) Servers(key pointers.Key) (live, dead []Server, more bool) {
	storedLive, storedDead, more := n.store.Servers(key)
	return serversOf(storedLive), serversOf(storedDead), more
}

func serversOf(stored []*pointers.Server) []Server {
	servers := make([]Server, len(stored))
	for i, s := range stored {
		servers[i] = Server{s.ID, s.Node()}
	}
	return servers
}

// HasServer reports whether this node stores pointers or branches of a server.
func (n *Node) HasServer(id idspace.ID) bool { return n.store.Server(wire.ServerRefTo(id)) != nil }

// ListPointers describes stored pointers; see pointers.Store.List.
func (n *Node) ListPointers(key *pointers.Key, now mono.Time, limit int) (listed []pointers.Listed, more bool) {
	return n.store.List(key, now, limit)
}

// Published returns the keys of up to limit objects that this node publishes, starting at from. The
// listing is paginated because there may be millions. It may omit applications that are not wanted.
func (n *Node) Published(from pointers.Key, limit int, wanted func(app string) bool) []pointers.Key {
	return n.served.Keys(from, limit, wanted)
}

// Publishes reports whether this node publishes the object identified by key.
func (n *Node) Publishes(key pointers.Key) bool { return n.served.Has(key) }

// IsPlaced reports whether the object identified by key is published: it is in a placed run, or
// enough of its roots have acknowledged the pointer since this node started.
func (n *Node) IsPlaced(key pointers.Key) bool { return n.served.IsPlaced(key) }

// HasPlacedPointer is like IsPlaced, but ignores runs.
func (n *Node) HasPlacedPointer(key pointers.Key) bool {
	o := n.served.Find(key)
	return o != nil && o.Placed
}

// Removable reports whether withdrawing key is expected to need no tombstone.
func (n *Node) Removable(key pointers.Key) bool { return n.served.Removable(key) }

// InRun reports whether the object identified by key is in a run that has been placed since this
// node started.
func (n *Node) InRun(key pointers.Key) bool {
	for _, m := range n.served.SegmentsOf(key) {
		if m.State.IsPlaced(m.Index) && !m.State.Restoring {
			return true
		}
	}
	return false
}

// Restores reports whether any of keys is in a run that is still being placed after a restart.
func (n *Node) Restores(keys []pointers.Key) bool { return n.served.Restores(keys) }

// Runs returns snapshots of the runs that this node serves.
func (n *Node) Runs() (all []catalog.Contents) {
	for _, seg := range n.served.Segments() {
		all = append(all, seg.Contents())
	}
	return all
}

// RunStatus returns which objects of those runs are not placed, and why.
func (n *Node) RunStatus() pointers.RunStatus { return n.publish.RunStatus() }

// Fragments returns objects that should be published again as one batch.
func (n *Node) Fragments(p pointers.MergePolicy) []pointers.Key { return n.served.Fragments(p) }

// Neighborhood returns the records of up to limit neighbors through which this node could rejoin
// after a restart. The closest ring neighbors come first. Next come the first nodes of the map's
// slots, from level 0 up, because they are spread across the overlay. The rest of the leaf set
// comes last.
func (n *Node) Neighborhood(limit int) (records []*wire.SignedRecord) {
	seen := map[idspace.ID]bool{}
	add := func(id idspace.ID) {
		r := n.membership.Record(id)
		if r != nil && !seen[id] && len(records) < limit {
			seen[id] = true
			records = append(records, r)
		}
	}
	for _, id := range n.tables.Leaves.Nearest(limit / 4) {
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

// IsOwnOffer reports whether id is that of an offer of one of this node's own runs.
func (n *Node) IsOwnOffer(id uint64) bool { return n.placement.IsOwnOffer(id) }
