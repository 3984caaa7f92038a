package routing

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// hopSelector chooses the next hops of requests and replies. It only reads the tables. Its route
// hints are in hint.go.
type hopSelector struct {
	tables *surrogate.Tables
	links  *links.Table
}

// step returns the next hop toward key. Unlike surrogate.Tables.Next, it also routes to this node's
// clients, which are not in the routing tables.
func (h hopSelector) step(key idspace.ID, skip surrogate.Skip) surrogate.Hop {
	switch {
	case !h.links.IsClient(key) || slices.Contains(skip.Excluded, key):
		return h.tables.Next(key, skip)
	case h.links.Suspect(key) || slices.Contains(skip.Tried, key):
		return surrogate.Hop{Wait: true}
	}
	return surrogate.Hop{To: key, Rule: wire.Rule_RULE_CLIENT}
}

// nextHop returns the next hop of m, skipping the nodes in tried.
func (h hopSelector) nextHop(m *wire.Routed, tried []idspace.ID) surrogate.Hop {
	if m.Within() > 0 {
		return h.nearbyHop(m, tried)
	}
	return h.step(h.target(m), surrogate.Skip{Excluded: wire.IDs(m.Excluded), Tried: tried})
}

// nextHopAround returns the next hop of m, preferring a node that is not in tried.
func (h hopSelector) nextHopAround(m *wire.Routed, tried []idspace.ID) surrogate.Hop {
	usual := h.nextHop(m, nil)
	if len(tried) == 0 || isRoot(usual) {
		return usual
	}
	if hop := h.nextHop(m, tried); !hop.Wait && !isRoot(hop) {
		return hop
	}
	return usual
}

// target returns the ID toward which this node routes m. This is normally m.Key. If the destination
// is a client that is reached through other nodes, the target is the first of those nodes in
// m.Routers.
func (h hopSelector) target(m *wire.Routed) idspace.ID {
	if key := wire.ID(m.Key); len(m.Routers) == 0 || key == h.tables.Self || h.links.IsClient(key) {
		return key
	}
	return idspace.ID(m.Routers[:idspace.Size])
}

// skipStaleRouters handles a request for a client, which is reached through the nodes in m.Routers.
// If the route to the first of them ends at this node, that router has left or no longer serves the
// client. It is then removed from the list, and the next one is checked. Once the list is empty,
// the request is routed to the client's own ID, since the client may have become a member.
func (h hopSelector) skipStaleRouters(m *wire.Routed) *wire.Routed {
	for to := h.target(m); to != wire.ID(m.Key) && isRoot(h.nextHop(m, nil)); to = h.target(m) {
		m = m.Copy()
		m.Routers = m.Routers[idspace.Size:]
	}
	return m
}

// newHopNote returns this node's entry for the route trace of m, or nil unless m.Explain is set.
func (h hopSelector) newHopNote(m *wire.Routed, hop surrogate.Hop) *wire.HopNote {
	if !m.Explain {
		return nil
	}
	rtt, _ := h.links.RTT(hop.To)
	return &wire.HopNote{
		Node: h.tables.Self[:], Rule: hop.Rule, Level: uint32(hop.Level), Digit: uint32(hop.Digit),
		RttUs: uint64(rtt / time.Microsecond),
	}
}

// canReplyDirectly reports whether the reply to request may go directly to the origin instead of
// retracing the request's path. The origin must be a neighbor, and the direct link must be no
// slower than that path. The reply must retrace the path if a joining node on the path is waiting
// for it.
//
// The caller never sends refusals directly, because a hop that sent the request twice must mark the
// refusal as Resent.
func (h hopSelector) canReplyDirectly(request *wire.Routed) bool {
	switch request.BodyKind {
	case wire.BodyKind_BODY_PUBLISH, wire.BodyKind_BODY_LOCATE, wire.BodyKind_BODY_MESSAGE:
	default:
		return false
	}
	if len(request.Path) <= idspace.Size || request.AwaitedMs != 0 {
		return false
	}
	origin := idspace.ID(request.Path[:idspace.Size])
	rtt, linked := h.links.RTT(origin)
	spent := time.Duration(request.SpentUs) * time.Microsecond
	queued := time.Duration(len(request.Path)/idspace.Size) * h.links.MeanQueueDelay()
	return linked && !h.links.Suspect(origin) && rtt <= spent && spent+queued < congestedPathRTT
}

// congestedPathRTT is the total RTT of a request's path, including queues, at which the network is
// assumed to be congested. The reply is then not sent directly to the origin, because the RTT of
// the direct link may have been measured before the congestion began.
const congestedPathRTT = time.Second

// canRetrace reports whether a node of t.skipped is worth a try: the last one is no longer
// suspected, or another is an untried neighbor that responds.
func (h hopSelector) canRetrace(t *transit) bool {
	path := wire.IDs(t.skipped)
	return !h.links.Suspect(path[len(path)-1]) || slices.ContainsFunc(path, func(id idspace.ID) bool {
		_, linked := h.links.RTT(id)
		return linked && !h.links.Suspect(id) && !slices.Contains(t.tried, id)
	})
}

// isRoot reports whether the route ends at this node, instead of continuing with hop.
func isRoot(hop surrogate.Hop) bool { return hop.Rule == wire.Rule_RULE_ROOT }

// hasID reports whether id is among the concatenated IDs.
func hasID(packed []byte, id idspace.ID) bool { return slices.Contains(wire.IDs(packed), id) }
