package membership

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// A graceful leave (JSAC §III-C.2) has three steps, limited by leaveTimeout:
//   - The node withdraws its published objects.
//   - It hands the pointers that it is root for to its successors.
//   - It sends each linked peer a Leave message that lists possible replacements.
//
// The leave completes when all peers have acknowledged, or after leaveAckTimeout.

// leaveAckTimeout is how long peers have to acknowledge the Leave message and to request the
// records of the replacements that it lists.
const leaveAckTimeout = time.Second

// OnLeave starts a graceful leave.
func (m *Member) OnLeave(e env.Env, l *env.LeaveRequest) {
	if m.tables.Phase == surrogate.Idle || m.tables.Phase.IsLeaving() {
		e.Deliver(&env.Outcome{Call: l.Call, Status: env.NotJoined})
		return
	}
	phase := surrogate.Leaving
	if m.tables.Phase == surrogate.Joining {
		phase = surrogate.GivingUp
		e.Deliver(&env.Outcome{Call: m.join.call, Status: env.NotJoined, Error: "left while joining"})
		e.StopTimer(env.TimerKey{Machine: env.Membership, What: timerJoin})
		m.join = joinAttempt{}
	}
	m.tables.Phase, m.departure = phase, departure{call: l.Call}
	e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerLeave}, leaveTimeout)
	if l.Return {
		e.Post(&env.HandOver{})
		return
	}
	e.Post(&env.Withdraw{})
}

// departure is the state of a graceful leave in progress.
type departure struct {
	call           env.Call
	unacknowledged []idspace.ID // peers yet to acknowledge the Leave; nil until it is sent
}

// OnWithdrawn is called during a graceful leave when all of this node's objects have been
// withdrawn. It starts the next step, the transfer of pointers to the successors.
func (m *Member) OnWithdrawn(e env.Env) {
	if m.tables.Phase.IsLeaving() && m.departure.unacknowledged == nil {
		e.Post(&env.HandOver{})
	}
}

// sendLeave sends a Leave message to every linked peer and starts the acknowledgement timer.
func (m *Member) sendLeave(e env.Env) {
	if !m.tables.Phase.IsLeaving() || m.departure.unacknowledged != nil {
		return
	}
	m.departure.unacknowledged = []idspace.ID{}
	for _, l := range m.links.All() {
		m.departure.unacknowledged = append(m.departure.unacknowledged, l.ID)
		e.Send(l.ID, &wire.Leave{Refs: m.replacements(l.ID)})
	}
	e.Post(&env.Departing{})
	wait := leaveAckTimeout
	if len(m.departure.unacknowledged) == 0 {
		wait = 0
	}
	e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerLeave}, wait)
}

// maxReplacements limits the nodes that a Leave message lists in addition to the leaf set.
const maxReplacements = 4

// replacements returns references to the nodes that the given peer could use in place of this
// leaving node. These are this node's leaf set, and a few neighbors whose IDs share a longer prefix
// with this node's ID than the peer's ID does.
func (m *Member) replacements(to idspace.ID) []byte {
	refs := m.neighbors.leafRefs()
	level, named := m.tables.Space.CommonPrefix(m.tables.Self, to)+1, 0
	for ; level < m.tables.Map.Levels(); level++ {
		for _, n := range m.tables.Map.Row(level) {
			if named < maxReplacements && !m.tables.Leaves.Has(n.ID) {
				refs = wire.AppendRef(refs, m.known.ref(n.ID))
				named++
			}
		}
	}
	return refs
}

// OnReleased records that a peer has acknowledged the Leave message.
func (m *Member) OnReleased(e env.Env, r *env.LeaveAcked) {
	i := slices.Index(m.departure.unacknowledged, r.Peer)
	if !m.tables.Phase.IsLeaving() || i < 0 {
		return
	}
	m.departure.unacknowledged = slices.Delete(m.departure.unacknowledged, i, i+1)
	if len(m.departure.unacknowledged) == 0 {
		// Wait briefly for record requests and other messages that are still in flight.
		e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerLeave}, leaveAckTimeout/4)
	}
}

// leaveTimeout handles the leave timer. It sends the Leave messages if the earlier steps took too
// long, and completes the leave if the messages were already sent.
func (m *Member) leaveTimeout(e env.Env) {
	switch {
	case !m.tables.Phase.IsLeaving():
	case m.departure.unacknowledged == nil:
		m.sendLeave(e)
	default:
		m.finishLeave(e)
	}
}

// finishLeave completes a graceful leave and notifies the caller.
func (m *Member) finishLeave(e env.Env) {
	m.neighbors.reset(e)
	e.Deliver(&env.Outcome{Call: m.departure.call})
	m.departure = departure{}
}
