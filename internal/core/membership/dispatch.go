package membership

import (
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// The methods in this file pass each event or query to the parts that it concerns.

// OnTimer handles the expiry of a timer that this state machine set.
func (m *Member) OnTimer(e env.Env, k env.TimerKey) {
	switch k.What {
	case timerLeaf:
		m.exchangeLeaves(e)
	case timerRow:
		m.exchangeRow(e)
	case timerJoin:
		m.joinTimeout(e)
	case timerLeave:
		m.leaveTimeout(e)
	case timerInsertion:
		m.insertionTimeout(e, k.Peer)
	case timerProbe:
		m.partition.startProbe(e)
	case timerIsolation:
		m.partition.endIsolation(e)
	case timerStalled:
		m.checkStallRecovery(e)
	case timerPositionCheck:
		if m.tables.Phase == surrogate.Active && (m.positionCheckDeferred || m.foundRingNeighbors && !m.links.ShortLived()) {
			m.checkPosition(e, m.positionCheckVia)
		}
	}
}

// Network returns the label of a known node's IP network, or "" if it has none.
func (m *Member) Network(id idspace.ID) string {
	if m.known.group == nil {
		return ""
	}
	return m.known.groupOf(id)
}

// Record returns the signed record of node id, or nil if the node is unknown.
func (m *Member) Record(id idspace.ID) *wire.SignedRecord { return m.known.record(id) }

// Known returns the stamp (generation and version) of the cached record of node id, or the zero
// stamp if the node is unknown.
func (m *Member) Known(id idspace.ID) wire.Stamp {
	if p := m.known.find(id); p != nil {
		return p.stamp
	}
	return wire.Stamp{}
}

// Features returns the features in the cached record of node id, or none if the node is unknown.
func (m *Member) Features(id idspace.ID) wire.Feature {
	if p := m.known.find(id); p != nil {
		return p.features
	}
	return 0
}

// Reaches returns the linked neighbor that last reached the unreachable node id, or the zero ID.
func (m *Member) Reaches(id idspace.ID) (by idspace.ID) { return m.unreachable.relay(id) }

// Changes returns a counter that increases whenever the state that Check inspects changes.
func (m *Member) Changes() uint64 { return m.neighbors.changes() }

// Check returns an error for the first violated invariant of the tables.
func (m *Member) Check() error { return m.neighbors.check() }

// OnUp handles the recovery of a suspected neighbor.
func (m *Member) OnUp(e env.Env, x *env.Up) { m.neighbors.onUp(e, x) }

// OnSuspect handles the suspicion that a neighbor has failed.
func (m *Member) OnSuspect(e env.Env, x *env.Suspect) { m.neighbors.onSuspect(e, x) }

// PutBack removes an unresponsive node from the sampled peers.
func (m *Member) PutBack(id idspace.ID) { m.sampler.remove(id) }
