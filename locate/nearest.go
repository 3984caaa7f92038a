package locate

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/locate/replicas"
	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// In a large overlay, the dials that measure servers cost more than all queries of a lookup. So a
// lookup for env.GoalNearest dials only the servers that can be the nearest. Others follow as those
// fail, are late, or prove farther than their estimates. The nearest is delivered as soon as no
// probe in flight can beat it (docs/design/pointers.md#lookups).

// overdueRTTs is the number of estimated round trips after which a probe is late. A handshake over
// TCP takes two more than one over QUIC.
const overdueRTTs = firstContactRTTs + 2

// overdueAt returns when the lookup stops counting on the probe of r. That leaves time for others,
// however far r is said to be.
func (p *prober) overdueAt(a *lookup, r *replica) mono.Time {
	smoothed, _ := p.view.SmoothedRTT(r.Server)
	return r.probedAt.Add(min(gatherTime+overdueRTTs*max(r.RTT, smoothed), probeTimeout*3/4, a.Deadline.Sub(r.probedAt)/2))
}

// mayPutOff reports whether r is not worth a dial yet, because a clearly better server has
// responded or is expected to.
func (p *prober) mayPutOff(a *lookup, r *replica, now mono.Time) bool {
	return a.Goal == env.GoalNearest && !r.isNeighbor && p.trustsEstimate(r) && slices.ContainsFunc(a.found, func(o *replica) bool {
		promising := o.Measured || (o.probing && !o.unreachable && now < p.overdueAt(a, o))
		class := compareClass(o, r)
		return promising && (class < 0 || (class == 0 && r.RTT > max(replicas.EstimateLimit(o.RTT), links.SiteRTT)))
	})
}

// trustsEstimate reports whether the RTT of r follows from converged coordinates. Any other
// estimate is that of a detour. A client's few routers do not determine its coordinate.
func (p *prober) trustsEstimate(r *replica) bool {
	_, converged := links.Apart(wire.CoordIn(p.links.Coord()), r.Coord)
	return converged && !p.view.IsClient()
}

// watchNearest delivers the nearest server if it is certain, and has advance called when a probe
// next becomes overdue or the nearest server certain.
func (p *prober) watchNearest(e env.Env, a *lookup) {
	if a.phase != measuring {
		return
	}
	a.dropWithdrawn()
	next := a.probes.end
	for _, r := range a.found {
		if at := p.overdueAt(a, r); r.probing && at > e.Now() {
			next = min(next, at)
		}
	}
	if best := a.nearestMeasured(); best != nil && !best.streamed && !best.reportedDead && a.Early && !a.Fresh {
		if at := p.certainAt(a, best); at > e.Now() {
			next = min(next, at)
		} else {
			best.streamed = true
			e.Deliver(&env.Found{Call: a.Call, Replicas: []env.Replica{best.Replica}})
		}
	}
	if next < a.probes.end {
		setTimer(e, timerNearest, a.Call, next)
	}
}

// certainAt returns the time by which any server that is nearer than best has responded to its
// probe. One that is estimated to be nearer gets time for a slow handshake.
func (p *prober) certainAt(a *lookup, best *replica) (at mono.Time) {
	for _, r := range a.found {
		switch class := compareClass(r, best); {
		case class < 0:
			return a.probes.end
		case class == 0 && r.probing:
			at = max(at, r.probedAt.Add(r.probeRTTs()*best.RTT))
			if r.RTT < best.RTT {
				at = max(at, p.overdueAt(a, r))
			}
		}
	}
	return at
}

// probeRTTs returns the number of round trips that a probe of r takes at least.
func (r *replica) probeRTTs() time.Duration {
	if r.isNeighbor {
		return 1
	}
	return firstContactRTTs
}

// nearestMeasured returns the best of the measured servers, or nil.
func (a *lookup) nearestMeasured() (best *replica) {
	for _, r := range a.found {
		if r.Measured && !a.isBeyond(r) && (best == nil || compareReplicas(r, best) < 0) {
			best = r
		}
	}
	return best
}

// raiseSilent corrects the estimates of the servers whose direct probes are still in flight. Had
// they been that near, they would have responded, unless this node is slow and none has.
func (a *lookup) raiseSilent(now mono.Time) {
	if a.nearestMeasured() == nil {
		return
	}
	for _, r := range a.found {
		if r.probing && !r.unreachable && !r.Measured {
			r.RTT = max(r.RTT, now.Sub(r.probedAt)/r.probeRTTs())
		}
	}
}

// raiseEstimates sorts the servers with compareReplicas. It lifts each estimate to the RTT of the
// best measured server of its class, and of those already delivered, so that an order by RTT begins
// with a server that has responded.
func (a *lookup) raiseEstimates() {
	slices.SortFunc(a.found, compareReplicas)
	var head *replica
	var floor time.Duration
	for _, r := range a.found {
		switch {
		case head == nil || compareClass(head, r) != 0:
			head, floor = r, r.RTT
		case !r.Measured:
			r.RTT = max(r.RTT, floor)
		case r.streamed:
			floor = r.RTT
		}
	}
}
