package membership

import (
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Under high churn, a peer's report that a node is alive expires quickly. With two-minute
// lifetimes, a node that no peer has listed for half a minute is almost certainly dead, and probing
// a dead node costs five more packets than probing a live one. Wrongly skipping a live node is
// harmless, because the next table exchange lists it again.

// reportTTLDivisor sets how long a peer's report that a node is alive stays valid. The TTL is the
// mean neighbor lifetime divided by reportTTLDivisor.
const reportTTLDivisor = 4

// reportExpired reports whether p was last reported alive so long ago that it is probably dead.
// Reports expire only under high churn.
func (q *probeQueue) reportExpired(e env.Env, p *knownNode) bool {
	return q.underChurn() && e.Now().Sub(p.lastReported) > q.links.Lifetime()/reportTTLDivisor
}

// goneAndUnreported reports whether p has left or died, and no peer has listed it as alive since
// p.ignoredUntil. Without this check, nodes would keep dialing every former member.
func (p *knownNode) goneAndUnreported() bool {
	return p.gone && p.lastReported < p.ignoredUntil
}

// notWorthProbing reports whether to skip probing p for a link with the given use. A node is
// skipped if it is in backoff, has died or left, or has not been reported alive recently. The last
// reason does not apply if this node would wrongly act as root for p's keys without p in its map,
// or if p is unreachable: it would count as alive until a probe fails.
func (q *probeQueue) notWorthProbing(e env.Env, p *knownNode, use wire.Use) bool {
	if q.needsRecheck(e, p, use) {
		return false
	}
	if p.ignored(e.Now(), use) || p.goneAndUnreported() {
		return true
	}
	if !q.reportExpired(e, p) || q.unreachable.has(p.id) {
		return false
	}
	preventsWrongRoot := use == wire.Use_USE_SOLE && q.neighbors.wouldBeWrongRoot(p.id)
	return !preventsWrongRoot
}

// lateRechecks is the number of rechecks after the first. The node may yet get a link to the hub.
const lateRechecks = 2

// needsRecheck reports whether to probe a dead neighbor once more. Where links are not transitive,
// the helpers of its last probe may all have been cut off too. That a merge has cleared p.gone
// is no evidence that p can be reached, so the recheck stays due.
func (q *probeQueue) needsRecheck(e env.Env, p *knownNode, use wire.Use) bool {
	isDue := p.recheck || (p.lateRechecks > 0 && !p.ignored(e.Now(), use))
	return isDue && q.suspectsCuts() && q.links.MayHaveHub() && use >= wire.Use_USE_SOLE
}

// suspectsCuts reports whether this node knows that some members cannot reach each other.
func (q *probeQueue) suspectsCuts() bool {
	return len(q.tables.Away) > 0 || !q.neighbors.hub.id.IsZero()
}

// recheckDead starts those probes. Until they end, a multicast does not pass over these nodes.
func (q *probeQueue) recheckDead(e env.Env) {
	if !q.suspectsCuts() {
		return
	}
	for _, p := range q.known.order {
		if p.recheck && q.needsRecheck(e, p, q.neighbors.want(p.id)) {
			q.consider(e, p.id)
		}
	}
}
