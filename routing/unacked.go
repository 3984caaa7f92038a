package routing

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// unackedSet is the part that holds the envelopes that await an acknowledgement. They count against
// their owner's quota, and against the window of their link.
type unackedSet struct {
	charges  charges
	outboxes *outboxSet

	lastTx   uint64
	byTx     map[uint64]*transit   // by transmission number
	messages map[sentCall]*transit // the application messages among them
}

// A sentCall is a call, and the next hop to which it was sent.
type sentCall struct {
	call uint64
	to   idspace.ID
}

// add records that t is being sent to a neighbor, and sets its transmission number.
func (u *unackedSet) add(t *transit, to idspace.ID, now mono.Time) {
	u.lastTx++
	t.msg.Tx = u.lastTx
	t.to = to
	t.sent = now
	u.byTx[t.msg.Tx] = t
	if isMessage(t.msg) && !t.msg.Reply {
		u.messages[sentCall{t.msg.Call, to}] = t
	}
	u.charges.add(t.owner, 1)
	u.outboxes.countInFlight(t, 1)
}

// remove stops waiting for the acknowledgement of transmission tx.
func (u *unackedSet) remove(e env.Env, tx uint64) {
	t := u.byTx[tx]
	sent := sentCall{t.msg.Call, t.to}
	if u.messages[sent] == t {
		delete(u.messages, sent)
	}
	u.charges.add(t.owner, -1)
	u.outboxes.countInFlight(t, -1)
	t.crossedLeave = false
	delete(u.byTx, tx)
	e.StopTimer(hopTimer(tx))
}

// sentTo returns the sorted numbers of the transmissions that neighbor id has not acknowledged.
func (u *unackedSet) sentTo(id idspace.ID) (all []uint64) {
	for tx, t := range u.byTx { // unordered: sorted below
		if t.to == id {
			all = append(all, tx)
		}
	}
	slices.Sort(all)
	return all
}

// stopResending keeps a request that the next hop has answered from being sent again, should the
// acknowledgement be lost.
func (u *unackedSet) stopResending(call uint64, hop idspace.ID) {
	if t := u.messages[sentCall{call, hop}]; t != nil {
		t.accepted = new(true)
	}
}
