package locate

import (
	"cmp"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// requester describes the node that is looking up an object, for ranking servers by their distance
// to that node.
type requester struct {
	coord  wire.Coord
	spent  time.Duration // sum of the link RTTs on the path from the requester to this node
	zone   zone
	within time.Duration // see nearby.go

	wantsVariety bool // see vary.go
}

// offer is a stored pointer with the estimated RTT from the requester to its server.
type offer struct {
	*pointers.Pointer
	coord wire.Coord
	rtt   time.Duration
	match int // number of leading zone labels shared with the requested zone
}

// serverCoord returns the network coordinates of p's server. It prefers coordinates received
// directly from a neighbor, which are newer than those stored with the pointer.
func (rs *responder) serverCoord(p *pointers.Pointer) wire.Coord {
	if p.Server.ID == rs.cfg.Self {
		return wire.CoordIn(rs.links.Coord())
	}
	if c := rs.links.Where(p.Server.ID); c.Known() {
		return c
	}
	return p.Server.Coord
}

// estimateRTT estimates the RTT from the requester to p's server. In order of preference, it uses:
//   - the measured link RTT, if this node is the requester
//   - the distance between the network coordinates of requester and server
//   - the RTT of the path from the requester through this node to the server
//
// The path RTT bounds the coordinate estimate only within a site, where coordinates are too coarse.
// Internet latencies often violate the triangle inequality.
func (rs *responder) estimateRTT(p *pointers.Pointer, server wire.Coord, by requester) time.Duration {
	here := rs.latency(p)
	if _, measured := rs.links.RTT(p.Server.ID); (measured && by.spent == 0) || p.Server.ID == rs.cfg.Self {
		return by.spent + here
	}
	far, ok := links.Apart(by.coord, server)
	if !ok {
		return by.spent + here
	}
	if by.spent <= links.SiteRTT && 0 < here && here <= links.SiteRTT {
		return min(far, by.spent+here)
	}
	return far
}

// latency returns the RTT from this node to p's server: the link RTT if known, otherwise the path
// latency recorded when the pointer arrived.
func (rs *responder) latency(p *pointers.Pointer) time.Duration {
	if p.Server.ID == rs.cfg.Self {
		return 0
	}
	if rtt, ok := rs.links.RTT(p.Server.ID); ok {
		return rtt
	}
	return p.Latency
}

// compareClass orders replicas by what counts before distance: not reported dead, directly
// reachable, and best zone match.
func compareClass(a, b *replica) int {
	return cmp.Or(falseFirst(a.reportedDead, b.reportedDead), falseFirst(a.unreachable, b.unreachable), b.match-a.match)
}

// compareReplicas orders replicas by class, then measured before estimated, and then by RTT.
func compareReplicas(a, b *replica) int {
	return cmp.Or(compareClass(a, b), falseFirst(!a.Measured, !b.Measured), cmp.Compare(a.RTT, b.RTT), idspace.Compare(a.Server, b.Server))
}

// compareOfferClass is compareClass for offers.
func compareOfferClass(a, b offer) int {
	return cmp.Or(falseFirst(a.Server.ReportedDead(), b.Server.ReportedDead()), cmp.Compare(b.match, a.match))
}

// compareShown orders replicas by class, and then by the RTT that the caller sees. It breaks no
// tie, because raised estimates are often equal.
func compareShown(a, b *replica) int {
	return cmp.Or(compareClass(a, b), cmp.Compare(a.RTT, b.RTT))
}

func falseFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

// firstContactRTTs is the number of round trips until the first response from a host that is not
// yet connected: the libp2p handshake, identify, and the request itself.
const firstContactRTTs = 3

// compareFirstResponse orders replicas like compareReplicas, but by the expected time to the first
// response, which includes connection setup.
func compareFirstResponse(a, b *replica) int {
	x, y := *a, *b
	for _, r := range [...]*replica{&x, &y} {
		r.Measured = false
		if !r.linked {
			r.RTT *= firstContactRTTs
		}
	}
	return compareReplicas(&x, &y)
}

// firstN returns the first n elements of s, or all if there are fewer.
func firstN[T any](s []T, n int) []T { return s[:min(len(s), n)] }
