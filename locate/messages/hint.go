package messages

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/routing"
)

// Lead implements routing.Leader. It suggests a better next hop for the message r than routing by
// key would choose (docs/design/messages.md#routes):
//   - A message to an object takes the shortest known route to its server.
//   - A raced message, which any server may handle, is redirected to the nearest server.
//   - A built-in application's message to a node uses a direct link if there is one. Messages of
//     other applications do not, because intermediate nodes may want to intercept them.
func (c *Carrier) Lead(e env.Env, r *wire.Routed, open func(idspace.ID) bool) (lead routing.Lead, ok bool) {
	m, err := wire.Unpack(r.Body, new(wire.AppMessage))
	if err != nil {
		return lead, false
	}
	var routes []route
	switch to := wire.ID(r.Key); {
	case m.App == cancelApp && r.Exact && open(to): // Unlike a message, it may go to a dead node.
		return routing.Lead{To: to}, true
	case len(m.Guid) == 0:
		if r.Exact && strings.HasPrefix(m.App, builtinAppPrefix) {
			routes = c.routes(e, to, nil, open)
		}
	case r.Exact:
		routes = c.routes(e, to, c.Store.Lookup(objectOf(m), to), open)
		if len(routes) == 0 {
			routes = c.lookupRoutes(e, r, wire.IDs(m.Via), open)
		}
	case m.Race != 0 && !c.Served.Has(objectOf(m)):
		raced := racedCopy{m.Id, to}
		if earlier, ok := c.redirects[raced]; ok && m.App == cancelApp { // The nearest server may have changed.
			return earlier, true
		}
		lead, ok = c.hintToNearest(e, objectOf(m), open)
		if ok {
			putRecent(c.redirects, raced, lead)
		}
		return lead, ok
	}
	if len(routes) == 0 {
		return lead, false
	}
	return routing.Lead{To: slices.MinFunc(routes, compareRoutes).first}, true
}

// objectOf returns the object that m is for. That of a cancellation is the object of its message.
func objectOf(m *wire.AppMessage) pointers.Key {
	if m.App == cancelApp && len(m.Payload) > secretSize {
		return pointers.Key{GUID: wire.ID(m.Guid), App: string(m.Payload[secretSize:])}
	}
	return pointers.Key{GUID: wire.ID(m.Guid), App: m.App}
}

// builtinAppPrefix is the name prefix of the overlay's built-in applications.
const builtinAppPrefix = "/tapestry/"

// hintToNearest returns a route hint for a raced message, which any server of the object may
// handle. The hint redirects the message to the server with the shortest route from this node.
// One with weight 0 would refuse it.
func (c *Carrier) hintToNearest(e env.Env, key pointers.Key, open func(idspace.ID) bool) (lead routing.Lead, ok bool) {
	live := c.Store.Live(key, e.Now(), maxServers)
	isDrained := func(p *pointers.Pointer) bool { return p.Server.Node().Weight() == 0 }
	if slices.ContainsFunc(live, func(p *pointers.Pointer) bool { return !isDrained(p) && !p.Server.ReportedDead() }) {
		live = slices.DeleteFunc(live, isDrained)
	}
	if len(live) == 0 {
		return lead, false
	}
	lead.Key = live[0].Server.ID
	if routes := c.storedRoutes(e, live, open); len(routes) > 0 {
		best := slices.MinFunc(routes, compareRoutes)
		lead = routing.Lead{Key: best.server, To: best.first}
	}
	lead.Routers = c.recordOf(key, lead.Key).GetRouters()
	return lead, true
}

// recordOf returns the node record of a server of the object key, or nil if no pointer to that
// server is stored here.
func (c *Carrier) recordOf(key pointers.Key, server idspace.ID) *wire.NodeRecord {
	if p := c.Store.Lookup(key, server); p != nil {
		return p.Server.Node()
	}
	return nil
}

// maxServers is the number of nearest servers whose routes hintToNearest compares.
const maxServers = 8

// route is a candidate route from this node to a server.
type route struct {
	server idspace.ID
	first  idspace.ID // the next hop
	// fromRoot is set if the next hop is a root that has replicated the pointer to this node as a
	// backup. Such routes are used last, because the root's own route to the server may lead back
	// through this node.
	fromRoot bool
	rtt      time.Duration // RTT to first, plus the estimated RTT from there to the server
}

// compareRoutes orders routes, best first.
func compareRoutes(a, b route) int {
	if a.fromRoot != b.fromRoot {
		if b.fromRoot {
			return -1
		}
		return 1
	}
	return cmp.Or(cmp.Compare(a.rtt, b.rtt), idspace.Compare(a.first, b.first), idspace.Compare(a.server, b.server))
}

// storedRoutes returns the routes to the servers of the given pointers. It skips the servers that a
// neighbor has reported dead, unless no other server is left.
func (c *Carrier) storedRoutes(e env.Env, live []*pointers.Pointer, open func(idspace.ID) bool) (all []route) {
	for _, p := range live {
		if p.Server.ReportedDead() && !live[0].Server.ReportedDead() {
			break
		}
		all = append(all, c.routes(e, p.Server.ID, p, open)...)
	}
	return all
}

// routes returns the possible routes to server. p is the locally stored pointer to the server, or
// nil. If the direct link is usable, it is the only route. Otherwise the routes lead through the
// server's close neighbors that relay for it (Doors), and through the neighbors from which the
// pointer came.
//
// The direct link is used only if the server is likely alive. If a dead server failed to
// acknowledge the message, the caller could not know whether it was delivered. Normal routing by
// key is safer then, because it passes nodes that would know of the server's death. The exception
// is a server in this node's site, since a failed uplink looks like churn and breaks those routes.
func (c *Carrier) routes(e env.Env, server idspace.ID, p *pointers.Pointer, open func(idspace.ID) bool) (all []route) {
	rtt, _ := c.Links.RTT(server)
	if open(server) && (c.Links.LikelyAlive(server, e.Now()) || c.inOwnSite(rtt)) {
		return []route{{server: server, first: server, rtt: rtt}}
	}
	if p == nil || p.State != pointers.Live {
		return nil
	}
	for _, relay := range c.usableRelays(e, p.Server.Relays, open) {
		all = append(all, c.routeVia(relay, server, p.Server.Coord, p.Latency))
	}
	for l := range p.Placements() {
		b := l.Branch()
		if !b.Out && b.Peer != server && open(b.Peer) {
			w := c.routeVia(b.Peer, server, p.Server.Coord, p.Latency)
			w.fromRoot = b.Copy == wire.Copy_COPY_HEIR || b.Copy == wire.Copy_COPY_RUN_SPARE
			all = append(all, w)
		}
	}
	return all
}

// inOwnSite reports whether a node at the given distance is in this node's site, in an overlay that
// extends beyond that site.
func (c *Carrier) inOwnSite(rtt time.Duration) bool {
	return rtt <= links.SiteRTT && !c.Links.AllWithin(links.SiteRTT)
}

// usableRelays returns the nodes through which this node can reach a server in two hops. packed
// lists the neighbors that relay for the server. A relay is usable if it is also a
// neighbor of this node, is likely alive, and open returns true for it.
func (c *Carrier) usableRelays(e env.Env, packed []byte, open func(idspace.ID) bool) (all []idspace.ID) {
	for _, r := range wire.ServerRefs(packed) {
		if relay, ok := c.Links.ByPrefix(r); ok && c.Links.LikelyAlive(relay, e.Now()) && open(relay) {
			all = append(all, relay)
		}
	}
	return all
}

// routeVia returns the route to server through the neighbor first. The RTT from that neighbor to
// the server is estimated from network coordinates, or is fallbackRTT if they give no estimate.
// coord supplies the server's coordinates unless the server is a neighbor of this node.
func (c *Carrier) routeVia(first, server idspace.ID, coord wire.Coord, fallbackRTT time.Duration) route {
	at := c.Links.Where(server)
	if !at.Known() {
		at = coord
	}
	rtt, _ := c.Links.RTT(first)
	rest, known := links.Apart(c.Links.Where(first), at)
	if !known {
		rest = fallbackRTT
	}
	return route{server: server, first: first, rtt: rtt + rest}
}

// lookupRoutes returns the routes to a server that the sender learned from its lookup. One route
// follows trail, the path that the lookup took to the node that replied. If this node is the
// sender, further routes lead through the neighbors that relay for the server (Doors).
func (c *Carrier) lookupRoutes(e env.Env, r *wire.Routed, trail []idspace.ID, open func(idspace.ID) bool) (all []route) {
	server, s := wire.ID(r.Key), c.calls[env.Call(r.Call)]
	var to env.Replica
	if s != nil && len(r.Path) == 0 {
		to = s.to
	}
	if first, ok := c.lastUsable(r, trail, open); ok {
		all = append(all, c.routeVia(first, server, to.Coord, to.RTT))
	}
	for _, relay := range c.usableRelays(e, to.Doors, open) {
		all = append(all, c.routeVia(relay, server, to.Coord, to.RTT))
	}
	return all
}

// lastUsable picks a next hop that skips ahead on the path trail as far as possible: the last node
// after this one for which open returns true. ok is false if there is no such node, or if this node
// is neither on the trail nor the message's origin.
func (c *Carrier) lastUsable(r *wire.Routed, trail []idspace.ID, open func(idspace.ID) bool) (to idspace.ID, ok bool) {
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

// packPath packs the IDs of a path, truncated to wire.MaxHops.
func packPath(ids []idspace.ID) []byte { return wire.PackIDs(ids[:min(len(ids), wire.MaxHops)]) }
