package locate

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/links"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// asker is the node that looks for an object, as a holder of pointers sees it.
type asker struct {
	coord wire.Coord
	spent time.Duration // round trips of the links between it and here
	zone  zone
}

// offer is a pointer with the estimated round trip from the asker to its server.
type offer struct {
	*pointers.Pointer
	coord wire.Coord
	far   time.Duration
	match int // labels that its zone shares with the wanted one
}

// nearest returns the live pointers stored here whose servers are nearest to the asker, at most
// limit. A server near this node need not be near the asker.
func (l *Locator) nearest(e env.Env, key pointers.Key, by asker, limit int) []offer {
	return l.offers(l.Store.Live(key, e.Now(), l.Store.Len()), by, limit)
}

// offers sorts pointers by distance from the asker, and returns the first ones.
func (l *Locator) offers(lie []*pointers.Pointer, by asker, limit int) []offer {
	var offers []offer
	for _, p := range lie {
		if match, ok := by.zone.match(p.Server.Zone()); ok {
			c := l.where(p)
			offers = append(offers, offer{p, c, l.guess(p, c, by), match})
		}
	}
	slices.SortFunc(offers, func(a, b offer) int {
		return cmp.Or(
			cmp.Compare(last(a), last(b)), cmp.Compare(b.match, a.match), cmp.Compare(a.far, b.far), idspace.Compare(a.Server.ID, b.Server.ID),
		)
	})
	return offers[:min(len(offers), limit)]
}

// last sorts servers to the end that a neighbor has reported dead.
func last(o offer) int {
	if o.Server.SaidDead() {
		return 1
	}
	return 0
}

// where returns the coordinates of a pointer's server. Those that a neighbor has sent itself are
// newer than those that came with the pointer.
func (l *Locator) where(p *pointers.Pointer) wire.Coord {
	if p.Server.ID == l.cfg.Self {
		return wire.CoordIn(l.Links.Coord())
	}
	if c := l.Links.Where(p.Server.ID); c.Known() {
		return c
	}
	return p.Server.Coord
}

// guess estimates the round trip from the asker to a pointer's server: measured if this node asks,
// else from their coordinates, else through this node. Bounding it by round trips to this node made
// it worse: on the Internet a detour is often shorter than the direct way.
func (l *Locator) guess(p *pointers.Pointer, server wire.Coord, by asker) time.Duration {
	here := l.latency(p)
	if _, measured := l.Links.RTT(p.Server.ID); measured && by.spent == 0 || p.Server.ID == l.cfg.Self {
		return by.spent + here
	}
	far, ok := links.Apart(by.coord, server)
	if !ok {
		return by.spent + here
	}
	return far
}

// latency is the round trip from here to a pointer's server: measured, or as it was when the
// pointer came.
func (l *Locator) latency(p *pointers.Pointer) time.Duration {
	if p.Server.ID == l.cfg.Self {
		return 0
	}
	if rtt, ok := l.Links.RTT(p.Server.ID); ok {
		return rtt
	}
	return p.Latency
}

// distance orders replicas: those reported dead come last. Then count, in this order, the wanted
// zone, that the round trip is measured, and the round trip.
func distance(a, b *replica) int {
	if a.doubted != b.doubted {
		if b.doubted {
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

// firstContact is how many round trips pass until a host answers that has no connection yet: libp2p
// shakes hands and asks who it is, and then comes the question.
const firstContact = 3

// sooner orders replicas as distance does, but by how long a first answer from them takes.
func sooner(a, b *replica) int {
	x, y := *a, *b
	for _, r := range [...]*replica{&x, &y} {
		if r.Measured = false; !r.linked {
			r.RTT *= firstContact
		}
	}
	return distance(&x, &y)
}
