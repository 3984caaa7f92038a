package membership

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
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
	if m.isJoining() {
		phase = surrogate.GivingUp
		m.joiner.giveUp(e)
	}
	m.departure.begin(e, l, phase)
}

// departure runs a graceful leave.
//
// Invariants: the Leave messages are sent once, and timerLeave is set until the leave is complete.
type departure struct {
	nodeState
	neighbors *neighborTables

	call           env.Call
	unacknowledged []idspace.ID // peers yet to acknowledge the Leave; nil until it is sent
}

// begin enters the given phase, Leaving or GivingUp, and starts the first step.
func (d *departure) begin(e env.Env, l *env.LeaveRequest, phase surrogate.Phase) {
	d.tables.Phase, d.call, d.unacknowledged = phase, l.Call, nil
	e.SetTimer(timerKey(timerLeave), leaveTimeout)
	if l.Return {
		e.Post(&env.HandOver{})
		return
	}
	e.Post(&env.Withdraw{})
}

// onWithdrawn is called during a graceful leave when all of this node's objects have been
// withdrawn. It starts the next step, the transfer of pointers to the successors.
func (d *departure) onWithdrawn(e env.Env) {
	if d.tables.Phase.IsLeaving() && d.unacknowledged == nil {
		e.Post(&env.HandOver{})
	}
}

// sendLeave sends a Leave message to every linked peer and starts the acknowledgement timer.
func (d *departure) sendLeave(e env.Env) {
	if !d.tables.Phase.IsLeaving() || d.unacknowledged != nil {
		return
	}
	d.unacknowledged = []idspace.ID{}
	for _, l := range d.links.All() {
		d.unacknowledged = append(d.unacknowledged, l.ID)
		e.Send(l.ID, &wire.Leave{Refs: d.replacements(l.ID)})
	}
	e.Post(&env.Departing{})
	wait := leaveAckTimeout
	if len(d.unacknowledged) == 0 {
		wait = 0
	}
	e.SetTimer(timerKey(timerLeave), wait)
}

// maxReplacements limits the nodes that a Leave message lists in addition to the leaf set.
const maxReplacements = 4

// replacements returns references to the nodes that the given peer could use in place of this
// leaving node. These are this node's leaf set, and a few neighbors whose IDs share a longer prefix
// with this node's ID than the peer's ID does.
func (d *departure) replacements(to idspace.ID) []byte {
	refs := d.neighbors.leafRefs()
	level, named := d.tables.LevelOf(to)+1, 0
	for ; level < d.tables.Map.Levels(); level++ {
		for _, n := range d.tables.Map.Row(level) {
			if named < maxReplacements && !d.tables.Leaves.Has(n.ID) {
				refs = d.known.appendRefs(refs, n.ID)
				named++
			}
		}
	}
	return refs
}

// onReleased records that a peer has acknowledged the Leave message.
func (d *departure) onReleased(e env.Env, r *env.LeaveAcked) {
	i := slices.Index(d.unacknowledged, r.Peer)
	if !d.tables.Phase.IsLeaving() || i < 0 {
		return
	}
	d.unacknowledged = slices.Delete(d.unacknowledged, i, i+1)
	if len(d.unacknowledged) == 0 {
		// Wait briefly for record requests and other messages that are still in flight.
		e.SetTimer(timerKey(timerLeave), leaveAckTimeout/4)
	}
}

// onTimer handles the leave timer. It sends the Leave messages if the earlier steps took too
// long, and completes the leave if the messages were already sent.
func (d *departure) onTimer(e env.Env) {
	switch {
	case !d.tables.Phase.IsLeaving():
	case d.unacknowledged == nil:
		d.sendLeave(e)
	default:
		d.finish(e)
	}
}

// finish completes a graceful leave and notifies the caller.
func (d *departure) finish(e env.Env) {
	d.neighbors.reset(e)
	e.Deliver(&env.Outcome{Call: d.call})
	d.call, d.unacknowledged = 0, nil
}
