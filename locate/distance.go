package locate

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/links"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// requester describes the node that is looking up an object, for ranking servers by their distance
// to that node.
type requester struct {
	coord wire.Coord
	spent time.Duration // sum of the link RTTs on the path from the requester to this node
	zone  zone

	wantsVariety bool // see vary.go
}

// offer is a stored pointer with the estimated RTT from the requester to its server.
type offer struct {
	*pointers.Pointer
	coord wire.Coord
	rtt   time.Duration
	match int // number of leading zone labels shared with the requested zone
}

// deadRank is a sort key that puts servers reported dead by a neighbor last.
func deadRank(o offer) int {
	if o.Server.ReportedDead() {
		return 1
	}
	return 0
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

// compareReplicas orders replicas, best first. The criteria are, in order: not reported dead,
// directly reachable, best zone match, measured rather than estimated RTT, and lowest RTT.
func compareReplicas(a, b *replica) int {
	if a.reportedDead != b.reportedDead {
		if b.reportedDead {
			return -1
		}
		return 1
	}
	if a.unreachable != b.unreachable {
		if b.unreachable {
			return -1
		}
		return 1
	}
	if a.match != b.match {
		return b.match - a.match
	}
	if a.Measured != b.Measured {
		if a.Measured {
			return -1
		}
		return 1
	}
	if a.RTT != b.RTT {
		return int(min(max(a.RTT-b.RTT, -1), 1))
	}
	return idspace.Compare(a.Server, b.Server)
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
