package membership

import (
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Second-hand reports that a node is alive expire. With two-minute lifetimes, a node last reported
// half a minute ago is almost certainly dead, and probing a dead node costs five more packets than
// probing a live one. Skipping a live node is harmless, because the next exchange reports it again.

// reportTTLDivisor sets how long a report stays valid: the mean neighbor lifetime divided by this.
const reportTTLDivisor = 4

// noteReported records that node id was just reported alive, by itself or by a peer.
func (m *Member) noteReported(e env.Env, id idspace.ID) {
	if p := m.known.find(id); p != nil {
		p.lastReported = e.Now()
	}
}

// reportExpired reports whether p was last reported alive so long ago that it is probably dead.
// Reports expire only under high churn.
func (m *Member) reportExpired(e env.Env, p *knownNode) bool {
	life := m.links.Lifetime()
	return life > 0 && life < longLifetime && e.Now().Sub(p.lastReported) > life/reportTTLDivisor
}

// goneAndUnreported reports whether p has left or died, and no peer has reported it since its
// ignore period ended. Without this check, nodes would keep dialing every former member.
func (m *Member) goneAndUnreported(p *knownNode) bool {
	return p.gone && p.lastReported < p.ignoredUntil && !m.partition.lost.lostRecently(p.id)
}

// notWorthProbing reports whether to skip probing p for the given use: p is in backoff, is gone, or
// is probably dead. A probably dead node is still probed if this node would be a wrong root without
// it.
func (m *Member) notWorthProbing(e env.Env, p *knownNode, use wire.Use) bool {
	return p.ignored(e.Now(), use) || m.goneAndUnreported(p) || m.reportExpired(e, p) && (use != wire.Use_USE_SOLE || !m.wouldBeWrongRoot(p.id))
}
