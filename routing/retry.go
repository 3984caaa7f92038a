package routing

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// onTimeout reroutes an envelope whose acknowledgement has timed out. If the retry budget is
// exhausted, it keeps waiting for the acknowledgement instead.
func (r *Router) onTimeout(e env.Env, tx uint64, t *transit) {
	e.Post(&env.Missed{Peer: t.to})
	t.misses++
	giveUp := t.misses >= maxMaintenanceMisses && isMaintenance(t.msg.BodyKind)
	needsBudget := !giveUp && !t.crossedLeave && !t.acceptedLate() && e.Now().Before(t.deadline)
	if needsBudget && !r.budget.spend(e.Now()) {
		e.SetTimer(hopTimer(tx), t.backOff(r.links.Timeout(t.to)))
		return
	}
	r.unacked.remove(e, tx)
	defer r.sendHeldBack(e, t.to)
	if t.accepted == nil {
		t.accepted = new(bool)
	}
	*r.timedOut.add(tx, e.Now()) = transmission{to: t.to, sent: t.sent, accepted: t.accepted}
	if giveUp {
		drop(e, "shed", t.from)
		return
	}
	r.resend(e, t)
}

// resend retransmits an envelope through a different next hop and marks it as Resent. The previous
// next hop may have received the envelope too, so a refusal no longer proves that the request was
// not delivered.
func (r *Router) resend(e env.Env, t *transit) {
	t.tried = append(t.tried, t.to)
	t.msg = t.msg.Copy() // the previous copy may still be in a send queue
	t.msg.Resent = true
	r.resent.add(t.msg.Call, e.Now())
	r.reroute(e, t)
}

// OnChanged handles a change of the routing tables. Envelopes that await an acknowledgement from a
// removed neighbor are rerouted immediately. Envelopes that had no usable next hop are retried
// after settleDelay.
func (r *Router) OnChanged(e env.Env, c *env.Changed) {
	if len(r.parked.envelopes) > 0 {
		r.parked.retryIn(e, settleDelay)
	}
	for _, gone := range c.Removed {
		r.resendPendingTo(e, gone)
	}
}

// resendPendingTo reroutes the envelopes that await an acknowledgement from the removed neighbor.
func (r *Router) resendPendingTo(e env.Env, removed idspace.ID) {
	r.rerouteHeldBack(e, removed)
	defer r.sendHeldBack(e, removed)
	for _, tx := range r.unacked.sentTo(removed) {
		if t := r.unacked.byTx[tx]; !t.crossedLeave {
			r.unacked.remove(e, tx)
			r.resend(e, t)
		}
	}
}

// OnDown handles the loss of a neighbor, before OnChanged. One that leaves still delivers or
// forwards the application messages that are on their way to it, so these wait for their
// acknowledgements. A rerouted copy could be refused before the original's reply arrives, which
// ends the call as possibly delivered, or be delivered a second time by the key's new root.
func (r *Router) OnDown(d *env.Down) {
	if d.Why != env.Left {
		return
	}
	for _, tx := range r.unacked.sentTo(d.Peer) {
		t := r.unacked.byTx[tx]
		t.crossedLeave = isMessage(t.msg) && !t.msg.Reply
	}
}

// OnUnreachable reroutes the application messages that were never transmitted because the peer
// could not be dialed. No node has received them, so they are not marked as Resent.
func (r *Router) OnUnreachable(e env.Env, u *env.Unreachable) {
	if u.Since == 0 {
		return
	}
	r.rerouteHeldBack(e, u.Peer)
	defer r.sendHeldBack(e, u.Peer)
	for _, tx := range r.unacked.sentTo(u.Peer) {
		if t := r.unacked.byTx[tx]; isMessage(t.msg) && !t.sent.Before(u.Since) {
			r.unacked.remove(e, tx)
			t.tried = append(t.tried, t.to)
			t.msg = t.msg.Copy()
			r.reroute(e, t)
		}
	}
}

// maxMaintenanceMisses is the number of acknowledgement timeouts after which a node drops a
// maintenance envelope (a publish request or a self-probe). The envelope's origin retries with
// backoff; retrying at every hop as well would worsen congestion.
const maxMaintenanceMisses = 2

func isMaintenance(k wire.BodyKind) bool {
	return k == wire.BodyKind_BODY_PUBLISH || k == wire.BodyKind_BODY_SELF_PROBE
}

// maxAckTimeout caps the time that an envelope waits for one acknowledgement.
const maxAckTimeout = 5 * time.Second

// backOff returns timeout doubled for each acknowledgement timeout after the first. One timeout
// suggests a dead neighbor, but several suggest congestion, which fast retries would worsen.
func (t *transit) backOff(timeout time.Duration) time.Duration {
	return min(timeout<<min(max(t.misses-1, 0), 8), maxAckTimeout)
}

// retryBudget is a token bucket that limits retransmissions to a fraction of first transmissions.
// Under congestion every acknowledgement is late, and retransmitting everything would keep the
// links congested after the cause has gone. A dead neighbor consumes few tokens: after the first
// timeout it is suspected and gets no more envelopes.
//
// Invariant: 0 <= spent <= maxBudget.
type retryBudget struct {
	spent float64 // tokens used, so that the zero value is a full bucket
	at    mono.Time
}

const (
	// earnedPerSend is the number of tokens that each first transmission adds.
	earnedPerSend = 0.2
	// earnedPerSecond is the rate at which tokens are added over time.
	earnedPerSecond = 2
	// maxBudget is the bucket size: the largest burst of retransmissions.
	maxBudget = 32
)

func (b *retryBudget) earn() { b.spent = max(b.spent-earnedPerSend, 0) }

// spend takes one token for a retransmission, and reports whether one was available.
func (b *retryBudget) spend(now mono.Time) bool {
	b.spent = max(b.spent-earnedPerSecond*now.Sub(b.at).Seconds(), 0)
	b.at = now
	if b.spent+1 > maxBudget {
		return false
	}
	b.spent++
	return true
}
