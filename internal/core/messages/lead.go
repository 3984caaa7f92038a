package messages

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/links"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/routing"
)

// Lead returns where a message to an object goes from here: by the shortest way to its server that
// this node knows. A raced message, which may go to any server, is turned to the nearest one
// (docs/adr/0020-messages-follow-pointers.md). A message of the overlay's own applications to a
// node goes straight there if there is a link. Others may have to pass nodes that can stop them.
func (c *Carrier) Lead(e env.Env, r *wire.Routed, open func(idspace.ID) bool) (lead routing.Lead, ok bool) {
	m, err := wire.Unpack(r.Body, new(wire.AppMessage))
	if err != nil {
		return lead, false
	}
	if len(m.Guid) == 0 {
		if !r.Exact || !strings.HasPrefix(m.App, ownApps) {
			return lead, false
		}
		ways := c.ways(e, wire.ID(r.Key), nil, open)
		if len(ways) == 0 {
			return lead, false
		}
		return routing.Lead{To: ways[0].first}, true
	}
	key := pointers.Key{GUID: wire.ID(m.Guid), App: m.App}
	if !r.Exact {
		if m.Race == 0 || c.Served.Has(key) {
			return lead, false
		}
		return c.leadToNearest(e, r, key, open)
	}
	server := wire.ID(r.Key)
	ways := c.ways(e, server, c.Store.Find(key, server), open)
	if len(ways) == 0 {
		ways = c.namedWays(e, r, wire.IDs(m.Via), open)
	}
	if len(ways) == 0 {
		return lead, false
	}
	return routing.Lead{To: slices.MinFunc(ways, compareWays).first}, true
}

// ownApps is how the names of the overlay's own applications begin.
const ownApps = "/tapestry/"

// leadToNearest turns a raced message to the server with the shortest way from here.
func (c *Carrier) leadToNearest(e env.Env, r *wire.Routed, key pointers.Key, open func(idspace.ID) bool) (lead routing.Lead, ok bool) {
	live := c.Store.Live(key, e.Now(), maxServers)
	var ways []way
	if len(live) > 0 {
		lead.Key = live[0].Server.ID
		ways = c.storedWays(e, live, open)
	}
	if len(ways) > 0 {
		best := slices.MinFunc(ways, compareWays)
		lead = routing.Lead{Key: best.server, To: best.first}
	}
	lead.Routers = c.recordOf(e, key, lead.Key).GetRouters()
	return lead, len(live) > 0 || len(ways) > 0
}

// recordOf returns the node record of a server of an object, nil if it is not known here.
func (c *Carrier) recordOf(e env.Env, key pointers.Key, server idspace.ID) *wire.NodeRecord {
	if p := c.Store.Find(key, server); p != nil {
		return p.Server.Node()
	}
	return nil
}

// maxServers is how many servers, the nearest by their pointers, a raced message chooses from.
const maxServers = 8

// way is a way from here to a server.
type way struct {
	server idspace.ID
	first  idspace.ID // the next hop
	// fromRoot: first is the root that has placed its pointer here as at an heir. Its own way to
	// the server may lead through this node.
	fromRoot bool
	far      time.Duration // the round trip to first, and from there to the server by coordinates
}

// compareWays orders ways: the best first.
func compareWays(a, b way) int {
	if a.fromRoot != b.fromRoot {
		if b.fromRoot {
			return -1
		}
		return 1
	}
	return cmp.Or(cmp.Compare(a.far, b.far), idspace.Compare(a.first, b.first), idspace.Compare(a.server, b.server))
}

// storedWays lists the ways to the servers of some pointers. It leaves out servers that a node
// says are dead, if there are others.
func (c *Carrier) storedWays(e env.Env, live []*pointers.Pointer, open func(idspace.ID) bool) (all []way) {
	for _, p := range live {
		if p.Server.SaidDead() && !live[0].Server.SaidDead() {
			break
		}
		all = append(all, c.ways(e, p.Server.ID, p, open)...)
	}
	return all
}

// ways lists the ways to a server, whose pointer p is nil if none is stored here. If there is a
// link to the server, that is the only way. Otherwise the ways go by the server's doors, and by
// the nodes that have placed the pointer here.
//
// If a server does not acknowledge a message, the caller cannot know whether it was delivered. So
// a message goes straight only to a server that is likely alive. By δ it comes to nodes that would
// know of its death.
func (c *Carrier) ways(e env.Env, server idspace.ID, p *pointers.Pointer, open func(idspace.ID) bool) (all []way) {
	if c.Links.LikelyAlive(server, e.Now()) && open(server) {
		rtt, _ := c.Links.RTT(server)
		return []way{{server: server, first: server, far: rtt}}
	}
	if p == nil || p.State != pointers.Live {
		return nil
	}
	for _, door := range c.openDoors(e, p.Server.Doors, open) {
		all = append(all, c.wayBy(door, server, p.Server.Coord, p.Latency))
	}
	for l := range p.Placements() {
		b := l.Branch()
		if !b.Out && b.Peer != server && open(b.Peer) {
			w := c.wayBy(b.Peer, server, p.Server.Coord, p.Latency)
			w.fromRoot = b.Copy == wire.Copy_COPY_HEIR
			all = append(all, w)
		}
	}
	return all
}

// openDoors lists those doors of a server that are neighbors of this node and likely alive.
func (c *Carrier) openDoors(e env.Env, packed []byte, open func(idspace.ID) bool) (all []idspace.ID) {
	for _, r := range wire.ServerRefs(packed) {
		if door, ok := c.Links.ByPrefix(r); ok && c.Links.LikelyAlive(door, e.Now()) && open(door) {
			all = append(all, door)
		}
	}
	return all
}

// wayBy returns the way to a server by a neighbor. The server's coordinate is coord, unless it is
// a neighbor itself. If coordinates do not tell how far it is from first, it is far.
func (c *Carrier) wayBy(first, server idspace.ID, coord wire.Coord, far time.Duration) way {
	at := c.Links.Where(server)
	if !at.Known() {
		at = coord
	}
	rtt, _ := c.Links.RTT(first)
	rest, known := links.Apart(c.Links.Where(first), at)
	if !known {
		rest = far
	}
	return way{server: server, first: first, far: rtt + rest}
}

// namedWays lists the ways to a server that the answer to a locate has named: back along trail,
// the way of that answer, and where the message begins also by the server's doors.
func (c *Carrier) namedWays(e env.Env, r *wire.Routed, trail []idspace.ID, open func(idspace.ID) bool) (all []way) {
	server, s := wire.ID(r.Key), c.calls[env.Call(r.Call)]
	var to env.Replica
	if s != nil && len(r.Path) == 0 {
		to = s.to
	}
	if first, ok := c.lastOpen(r, trail, open); ok {
		all = append(all, c.wayBy(first, server, to.Coord, to.RTT))
	}
	for _, door := range c.openDoors(e, to.Doors, open) {
		all = append(all, c.wayBy(door, server, to.Coord, to.RTT))
	}
	return all
}

// lastOpen returns the last node on trail that a message may go to. This node must be on the trail
// itself, or the message must begin here.
func (c *Carrier) lastOpen(r *wire.Routed, trail []idspace.ID, open func(idspace.ID) bool) (to idspace.ID, ok bool) {
	at := slices.Index(trail, c.cfg.Self)
	if at < 0 && len(r.Path) > 0 {
		return to, false
	}
	for _, id := range slices.Backward(trail[at+1:]) {
		if open(id) {
			return id, true
		}
	}
	return to, false
}

// packWay packs the nodes of a way, as many as fit into a message.
func packWay(ids []idspace.ID) []byte { return wire.PackIDs(ids[:min(len(ids), wire.MaxHops)]) }
