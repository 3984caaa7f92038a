package membership

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// explorer measures non-neighbors to find closer entries for the neighbor map (proximity neighbor
// selection), and rechecks the sampled peers.
//
// Invariants: its probes are optional, and start only while the probe queue is not full. Random
// probes are at least minInterval apart.
type explorer struct {
	nodeState
	minInterval time.Duration // Config.Sample
	neighbors   *neighborTables
	sampler     *peerSampler
	candidates  *probeQueue

	lastExploration mono.Time // time of the last random probe
}

// exploreKnown probes one node from the directory. It prefers a sampled peer whose liveness check
// is due. Otherwise it may measure a random non-neighbor, in case that node is closer than a
// neighbor. The directory is the only source of such nodes in a stable overlay, where peers
// exchange only digests.
func (x *explorer) exploreKnown(e env.Env) {
	if x.measureOne(e, x.sampler.stale(e)) || !x.explorationDue(e) {
		return
	}
	x.explore(e, slices.DeleteFunc(slices.Clone(x.known.order), func(p *knownNode) bool {
		return p.id == x.tables.Self || x.tables.Has(p.id)
	}))
}

// explorationDue reports whether it is time to measure another random non-neighbor (see explore).
// Such a probe costs a handshake and rarely improves a good neighbor map. While the map is
// unchanged, the interval therefore grows sixfold after each probe, up to MeasurementTTL. A change
// to the map resets the interval. Under churn the map always changes, and what a probe finds does
// not last, so the interval is at least six times the minimum.
func (x *explorer) explorationDue(e env.Env) bool {
	interval := min(5*x.lastExploration.Sub(x.neighbors.changed[rowList]), MeasurementTTL)
	if x.underChurn() {
		interval = max(interval, 6*x.minInterval)
	}
	return x.lastExploration == 0 || e.Now().Sub(x.lastExploration) >= max(x.minInterval, interval)
}

// explore measures the RTT to a random node of among, if such a probe is due. The node replaces a
// neighbor if it turns out to be clearly closer (Bamboo's far table). The random choice
// deliberately ignores network coordinates, which may be false.
func (x *explorer) explore(e env.Env, among []*knownNode) {
	if x.explorationDue(e) && x.measureOne(e, among) {
		x.lastExploration = e.Now()
	}
}

// measureOne probes a random node of among that is worth measuring, unless the concurrency limit is
// reached. It reports whether it started a probe.
func (x *explorer) measureOne(e env.Env, among []*knownNode) bool {
	if x.candidates.isFull() {
		return false
	}
	among = slices.DeleteFunc(among, func(p *knownNode) bool {
		busy := x.candidates.isProbing(p.id)
		return busy || x.candidates.notWorthProbing(e, p, wire.Use_USE_NONE) || p.measuredRecently(e.Now())
	})
	if len(among) == 0 {
		return false
	}
	id := among[e.Rand().IntN(len(among))].id
	if !affordable(e, id) {
		return false
	}
	x.candidates.measure(e, id)
	return true
}

// improve tries to lower the RTTs in the neighbor map. It probes the known nodes that, judging by
// their network coordinates, would save the most by replacing a neighbor in a full slot. Under
// churn it probes only one or two nodes per call.
func (x *explorer) improve(e env.Env) {
	limit := MaxImprovementProbes
	switch {
	case x.links.ShortLived():
		limit = min(limit, 2) // under high churn, the map has little time to converge
	case !x.neighbors.mapIsStable(e):
		limit = 1
	}
	for _, id := range x.bestGains(e, limit) {
		if !x.candidates.isFull() && affordable(e, id) {
			x.candidates.measure(e, id)
		}
	}
}

// bestGains returns up to limit known nodes that would lower the RTTs in the neighbor map the most
// (see gainOf), best first.
func (x *explorer) bestGains(e env.Env, limit int) (best []idspace.ID) {
	var gains []time.Duration // gains[i] is the gain of best[i]
	for _, p := range x.known.order {
		gain := x.gainOf(e, p)
		if gain <= 0 || (len(gains) == limit && gain <= gains[limit-1]) {
			continue
		}
		at := len(gains)
		for at > 0 && gain > gains[at-1] {
			at--
		}
		keep := min(len(gains), limit-1)
		gains, best = slices.Insert(gains[:keep], at, gain), slices.Insert(best[:keep], at, p.id)
	}
	return best
}

// gainOf estimates how much RTT this node would save by adding p to its full slot. The gain is the
// sum of two savings: over the slot's farthest entry, and over the slot's primary, which carries
// most traffic. The gain is 0 if p is already a neighbor or is not clearly closer than an entry.
// Under churn, only a better primary is worth a handshake.
func (x *explorer) gainOf(e env.Env, p *knownNode) time.Duration {
	slot := x.tables.Map.Contest(p.id)
	if len(slot) == 0 || x.candidates.notWorthProbing(e, p, wire.Use_USE_SPARE) {
		return 0 // the slot is not full (see consider), or p is not worth a probe
	}
	far := x.candidates.distance(e, p)
	if far == unknownRTT || !x.neighbors.wantsSlot(p.id, far) || x.tables.Leaves.Has(p.id) {
		return 0
	}
	if x.candidates.isProbing(p.id) || (x.underChurn() && far > slot[0].RTT*85/100) {
		return 0
	}
	return slot[len(slot)-1].RTT - far + max(0, slot[0].RTT-far)
}

// seemsNearer reports whether an unknown node at network coordinate c appears to be clearly closer
// than a neighbor in the slot that the node belongs in. guess is the node's ID, of which only the
// prefix is known.
func (x *explorer) seemsNearer(guess idspace.ID, c wire.Coord) bool {
	far, ok := x.links.Estimate(c)
	return ok && !x.neighbors.noProximity && x.neighbors.wantsSlot(guess, far)
}
