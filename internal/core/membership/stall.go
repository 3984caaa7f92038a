package membership

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

const (
	// stallCheckInterval is how often a node checks whether it has recovered from a stall.
	stallCheckInterval = 250 * time.Millisecond
	// minStallRecovery is the minimum recovery time after a stall. Neighbors that dropped this node
	// need this long to probe and readmit it.
	minStallRecovery = time.Second
)

// OnStalled is called when this node's process resumes after a long pause. During the pause, other
// nodes may have taken over this node's keys or joined next to it. So this node stops answering as
// root until its closest ring neighbors have responded or been found dead
// (docs/adr/0013-stalled-nodes.md).
func (m *Member) OnStalled(e env.Env, _ *env.Stalled) {
	if m.tables.Phase != surrogate.Active {
		return // joins and leaves have their own timeouts
	}
	m.wokeAt = e.Now()
	m.router.Doubt()
	m.checkStallRecovery(e)
	if next := m.tables.Leaves.Nearest(1); len(next) > 0 {
		m.partition.probeExcludingSelf(e, next[0])
	}
}

// checkStallRecovery lets this node answer as root again after a process pause, once the closest
// ring neighbors have responded or JoinTimeout has passed. Until then it keeps scheduling another
// check.
func (m *Member) checkStallRecovery(e env.Env) {
	since := e.Now().Sub(m.wokeAt)
	heard := since >= minStallRecovery && m.heardSince(m.wokeAt)
	if m.tables.Phase != surrogate.Active || heard || since >= JoinTimeout {
		m.wokeAt = 0
		m.resumeAsRoot()
		return
	}
	e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerStalled}, stallCheckInterval)
}

// heardSince reports whether each of the closest ring neighbors has sent a message at or after time
// then.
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

// resumeAsRoot lets this node answer as root again, unless it is isolated or still recovering from
// a stall.
func (m *Member) resumeAsRoot() {
	if m.wokeAt == 0 && !m.partition.isolated {
		m.router.Trust()
	}
}
