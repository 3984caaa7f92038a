package membership

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

const (
	// trustCheckPeriod is how often a node that has stalled checks whether it may trust itself
	// again.
	trustCheckPeriod = 250 * time.Millisecond
	// minTrustWait is how long this node's neighbors need at least to take it back: they probe it
	// first.
	minTrustWait = time.Second
)

// OnStalled stops this node from answering as root. While it did not run, others may have taken
// its place, or joined between it and its neighbors. It answers again when the nodes next to it
// on the ring have been heard or were found dead (docs/adr/0013-a-node-that-did-not-run.md).
func (m *Member) OnStalled(e env.Env, _ *env.Stalled) {
	if m.tables.Phase != surrogate.Active {
		return // a join or a departure has its own time limits
	}
	m.wokeAt = e.Now()
	m.router.Doubt()
	m.checkTrust(e)
	if next := m.tables.Leaves.Nearest(1); len(next) > 0 {
		m.partition.askWithoutSelf(e, next[0])
	}
}

// checkTrust ends the doubt after a stall if the neighbors were heard, or after JoinTimeout.
func (m *Member) checkTrust(e env.Env) {
	since := e.Now().Sub(m.wokeAt)
	heard := since >= minTrustWait && m.heardSince(m.wokeAt)
	if m.tables.Phase != surrogate.Active || heard || since >= m.cfg.JoinTimeout {
		m.wokeAt = 0
		m.trustSelf()
		return
	}
	e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerStalled}, trustCheckPeriod)
}

// heardSince reports whether the nodes next to this one on the ring have been heard since then.
func (m *Member) heardSince(then mono.Time) bool {
	nearest := leafset.New(m.tables.Self, confirmers)
	for _, id := range m.tables.Leaves.All() {
		nearest.Insert(id)
	}
	for _, id := range nearest.All() {
		if l := m.links.Link(id); l == nil || l.Heard.Before(then) {
			return false
		}
	}
	return true
}

// trustSelf lets this node answer as root, unless it is also lonely or still checks itself after
// a stall.
func (m *Member) trustSelf() {
	if m.wokeAt == 0 && !m.partition.lonely {
		m.router.Trust()
	}
}
