package membership

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// An announced departure (JSAC §III-C.2) has these steps, all within LeaveTimeout: this node
// withdraws what it has published; it hands the pointers whose root it is to their heirs; it
// tells each linked node who may replace it in that node's table. It is gone when all have
// acknowledged, or after farewellTime.

// farewellTime is how long the linked nodes have to acknowledge the Leave message, and to ask for
// the records of the nodes that it names.
const farewellTime = time.Second

// OnLeave begins an announced departure.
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
	e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerLeave}, m.cfg.LeaveTimeout)
	if l.Return {
		e.Post(&env.HandOver{})
		return
	}
	e.Post(&env.Withdraw{})
}

// departure is an announced departure that is under way.
type departure struct {
	call           env.Call
	unacknowledged []idspace.ID // nodes that have not acknowledged the Leave; nil until it is sent
}

// OnWithdrawn goes on with the departure when everything that this node published is withdrawn.
func (m *Member) OnWithdrawn(e env.Env) {
	if m.tables.Phase.IsLeaving() && m.departure.unacknowledged == nil {
		e.Post(&env.HandOver{})
	}
}

// sayGoodbye sends a Leave to each linked node.
func (m *Member) sayGoodbye(e env.Env) {
	if !m.tables.Phase.IsLeaving() || m.departure.unacknowledged != nil {
		return
	}
	m.departure.unacknowledged = []idspace.ID{}
	for _, l := range m.links.All() {
		m.departure.unacknowledged = append(m.departure.unacknowledged, l.ID)
		e.Send(l.ID, &wire.Leave{Refs: m.replacements(l.ID)})
	}
	e.Post(&env.Departing{})
	wait := farewellTime
	if len(m.departure.unacknowledged) == 0 {
		wait = 0
	}
	e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerLeave}, wait)
}

// maxReplacements bounds the nodes that a Leave names beside the leaf set.
const maxReplacements = 4

// replacements lists the nodes that can take this node's place in the tables of the node to:
// nodes that share more digits with this one than to does, and this node's leaf set.
func (m *Member) replacements(to idspace.ID) []byte {
	refs := m.leafRefs()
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

// OnReleased notes that a neighbor has acknowledged the Leave.
func (m *Member) OnReleased(e env.Env, r *env.Released) {
	i := slices.Index(m.departure.unacknowledged, r.Peer)
	if !m.tables.Phase.IsLeaving() || i < 0 {
		return
	}
	m.departure.unacknowledged = slices.Delete(m.departure.unacknowledged, i, i+1)
	if len(m.departure.unacknowledged) == 0 {
		// Requests for records, and what is on its way here, get a moment.
		e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerLeave}, farewellTime/4)
	}
}

// leaveTimeout ends a wait of the departure.
func (m *Member) leaveTimeout(e env.Env) {
	switch {
	case !m.tables.Phase.IsLeaving():
	case m.departure.unacknowledged == nil:
		m.sayGoodbye(e)
	default:
		m.finishLeave(e)
	}
}

// finishLeave ends the departure.
func (m *Member) finishLeave(e env.Env) {
	m.forgetAll(e)
	e.Deliver(&env.Outcome{Call: m.departure.call})
	m.departure = departure{}
}

// forgetAll empties the tables of a node that is no longer a member.
func (m *Member) forgetAll(e env.Env) {
	m.tables.Phase = surrogate.Idle
	for _, u := range m.uses() {
		m.tables.Map.Remove(u.Peer)
		m.tables.Leaves.Remove(u.Peer)
	}
	clear(m.unreachable)
	m.tables.Away = nil
	m.announceChanges(e, &env.Changed{})
}
