package routing

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// transit is the state of an envelope that this node is forwarding. The envelope is waiting for an
// acknowledgement, for a usable next hop, or for room in the congestion window.
type transit struct {
	msg         *wire.Routed  // the outgoing envelope; transmitNow sets its transmission number
	in          *wire.Routed  // the request as received; nil for replies
	note        *wire.HopNote // this node's entry in the route trace; nil unless Explain is set
	since       mono.Time     // arrival time
	from        idspace.ID    // previous hop; Self if the envelope originates here
	owner       idspace.ID    // the neighbor whose quota is charged
	deadline    mono.Time
	awaited     mono.Time     // when joining nodes stop waiting for the reply; 0 if none waits
	via         idspace.ID    // the first hop, if the caller chose it (RouteVia)
	direct      bool          // via is the only hop allowed (RouteDirect)
	needsUpcall bool          // the upcall has not been called for this request yet
	dial        time.Duration // if nonzero, the next transmission dials with this timeout
	app         string        // for a reply that originates here: the application of its request
	path        []byte        // reverse path to fall back on if a direct reply fails
	skipped     []byte        // for a message's reply: its path up to the first node that it has skipped as suspected

	to     idspace.ID // the hop whose acknowledgement is awaited
	sent   mono.Time
	tried  []idspace.ID // next hops that have failed; reset by parkedSet.add
	misses int          // total number of acknowledgement timeouts
	// accepted becomes true when a hop accepts the envelope after its timeout; it is nil until the
	// first timeout. Router.timedOut points to this flag and not to the transit, so that it keeps no
	// message body in memory.
	accepted *bool

	crossedLeave bool // see Router.OnDown
}

// acceptedLate reports whether a hop has accepted an earlier transmission of t after its timeout.
// That hop is now responsible for the envelope, and further copies would only add to the congestion
// that delayed the acknowledgement.
func (t *transit) acceptedLate() bool { return t.accepted != nil && *t.accepted }

// forward sends a request to its next hop. If there is no usable next hop or the congestion window
// is full, the request waits.
func (r *Router) forward(e env.Env, p decision) {
	if !r.hasQuota(p.from) {
		drop(e, "router full", p.from)
		r.refuse(e, p.out, p.from, wire.Refusal_REFUSAL_BUSY)
		return
	}
	out := p.out.Copy()
	out.Path = append(append(make([]byte, 0, len(out.Path)+idspace.Size), out.Path...), r.tables.Self[:]...)
	out.HopsLeft--
	t := &transit{
		msg: out, in: p.in, note: p.note, since: e.Now(), from: p.from, owner: p.from, deadline: r.cfg.deadline(e, p.out),
		needsUpcall: p.needsUpcall, dial: p.dial, direct: p.direct,
	}
	if t.in == nil {
		t.in = p.out
	}
	if left := time.Duration(out.AwaitedMs) * time.Millisecond; left > 0 {
		t.awaited = e.Now().Add(left)
	}
	if p.hop.Rule == wire.Rule_RULE_NONE {
		t.via = p.hop.To
	}
	if r.queueOrRefuse(e, t) {
		return
	}
	if p.hop.Wait {
		r.parked.add(e, t)
	} else {
		r.send(e, t, p.hop)
	}
}

// send transmits an envelope to the given hop, after a liveness probe if one is needed.
func (r *Router) send(e env.Env, t *transit, hop surrogate.Hop) {
	if r.needsLivenessProbe(e, t, hop.To) {
		r.probeBeforeSend(e, t, hop)
		return
	}
	r.transmit(e, t, hop)
}

// transmit sends an envelope as soon as flow control allows.
func (r *Router) transmit(e env.Env, t *transit, hop surrogate.Hop) {
	switch r.outboxes.admit(t, hop, e.Now()) {
	case admitted:
		r.transmitNow(e, t, hop)
	case rejected:
		r.refuse(e, t.in, t.from, wire.Refusal_REFUSAL_BUSY)
	}
}

// transmitNow sends an envelope and, if it needs an acknowledgement, starts the timer for it.
func (r *Router) transmitNow(e env.Env, t *transit, hop surrogate.Hop) {
	out := t.msg
	out.DeadlineMs = millisecondsTo(t.deadline, e.Now())
	rtt, _ := r.links.RTT(hop.To)
	if t.awaited != 0 {
		out.AwaitedMs = millisecondsTo(t.awaited, e.Now().Add(rtt/2))
	}
	if t.in != nil {
		out.SpentUs = t.in.SpentUs + uint64(rtt/time.Microsecond)
		out.Notes = t.notes(e, hop, rtt)
		out.Follow = hop.Rule == wire.Rule_RULE_FOLLOW
	}
	if out.Reply && r.needsNoAck(e, out, hop.To) {
		out.Tx = 0
		e.Send(hop.To, out)
		r.emitForwarded(e, out, hop)
		return
	}
	r.unacked.add(t, hop.To, e.Now())
	if t.misses == 0 {
		r.budget.earn()
	}
	timeout := t.backOff(r.links.Timeout(hop.To))
	if t.dial > 0 {
		e.SendDial(hop.To, out, env.Awaited)
		timeout, t.dial = max(timeout, t.dial), 0
	} else {
		e.Send(hop.To, out)
	}
	e.SetTimer(hopTimer(out.Tx), timeout)
	r.emitForwarded(e, out, hop)
}

func (r *Router) emitForwarded(e env.Env, out *wire.Routed, hop surrogate.Hop) {
	e.Emit(&env.Forwarded{
		Call: env.Call(out.Call), Kind: out.BodyKind, Key: r.hops.target(out), To: hop.To,
		Rule: hop.Rule, Reply: out.Reply, Resent: out.Resent,
	})
}

// needsNoAck reports whether the reply m may be sent to a neighbor without requesting an
// acknowledgement. This is safe if the neighbor was heard from within the last second, because
// links are reliable while both ends are up. If the reply is lost anyway, the origin retries. An
// application message is delivered at most once and cannot be retried, so its reply is always
// acknowledged.
func (r *Router) needsNoAck(e env.Env, m *wire.Routed, to idspace.ID) bool {
	at, ok := r.links.Heard(to)
	return ok && !r.cfg.Lossy && !isMessage(m) && e.Now().Sub(at) < time.Second
}

// millisecondsTo returns the time from now to then in milliseconds. The result is at least 1,
// because 0 means "not set" on the wire.
func millisecondsTo(then, now mono.Time) uint32 {
	return uint32(max(then.Sub(now)/time.Millisecond, 1))
}

func hopTimer(tx uint64) env.TimerKey {
	return env.TimerKey{Machine: env.Routing, What: timerHop, N: tx}
}

// OnAck handles a neighbor's acknowledgement of one or more envelopes. Every transmission has a
// unique number, so even a late acknowledgement proves that the neighbor is alive and yields an RTT
// sample. Without such samples, a link that has become slower would time out again and again.
func (r *Router) OnAck(e env.Env, from idspace.ID, a *wire.Ack) {
	defer r.sendHeldBack(e, from)
	for _, tx := range a.Earlier {
		if t := r.unacked.byTx[tx]; t != nil && t.to == from {
			r.outboxes.adaptWindow(t, e.Now())
			r.unacked.remove(e, tx)
			r.paceAck(e, t)
		} else if late := r.timedOut.find(tx); late != nil && late.to == from {
			*late.accepted = true
		}
	}
	arrived := e.Now().Add(-min(time.Duration(a.WaitedUs)*time.Microsecond, wire.MaxAckWait))
	if t := r.unacked.byTx[a.Tx]; t != nil && t.to == from {
		e.Post(&env.Heard{Peer: from, RTT: max(arrived.Sub(t.sent), 0)})
		r.outboxes.adaptWindow(t, arrived)
		r.unacked.remove(e, a.Tx)
		if a.Busy && t.in != nil { // only requests can be rejected as busy
			r.onBusyAck(e, t)
		} else {
			r.paceAck(e, t)
		}
	} else if late := r.timedOut.find(a.Tx); late != nil && late.to == from {
		e.Post(&env.Heard{Peer: from, RTT: max(arrived.Sub(late.sent), 0)})
		late.to = idspace.ID{}
		if !a.Busy {
			*late.accepted = true
		}
	}
}

// reroute chooses a next hop for an envelope that is not in flight, or drops it if its deadline has
// passed or a hop has accepted it in the meantime.
func (r *Router) reroute(e env.Env, t *transit) {
	if t.acceptedLate() {
		return
	}
	switch {
	case !e.Now().Before(t.deadline):
		drop(e, "deadline", t.from)
		if t.from == r.tables.Self && !t.msg.Reply && !t.msg.Resent {
			r.refuse(e, t.msg, t.from, wire.Refusal_REFUSAL_NO_ROUTE) // the request was never sent
		}
	case t.msg.Reply:
		r.sendReply(e, t)
	case t.direct && len(t.tried) > 0:
		r.parked.add(e, t)
	case t.direct:
		r.probeBeforeSend(e, t, surrogate.Hop{To: t.via})
	default:
		r.sendRequest(e, t)
	}
}

// sendRequest sends a request to its next hop. It repeats the routing decision if this node has
// become the root in the meantime, or if the upcall has not seen the request yet.
func (r *Router) sendRequest(e env.Env, t *transit) {
	hop := r.hops.nextHop(t.msg, t.tried)
	if isRoot(hop) && !r.Active() && hasID(t.msg.Excluded, r.tables.Self) {
		hop = r.joining.proxy(t.msg, t.tried)
	}
	switch {
	case hop.Wait:
		r.parked.add(e, t)
	case isRoot(hop) || t.needsUpcall:
		r.decideAgain(e, t)
	default:
		r.send(e, t, hop)
	}
}

// decideAgain routes a request as if it had just arrived, unless a duplicate was served in the
// meantime.
func (r *Router) decideAgain(e env.Env, t *transit) {
	if t.from != r.tables.Self && r.handleDuplicate(e, t.in) {
		return
	}
	again := t.in.Copy()
	again.Resent = t.msg.Resent
	again.DeadlineMs = millisecondsTo(t.deadline, e.Now())
	if t.awaited != 0 {
		again.AwaitedMs = millisecondsTo(t.awaited, e.Now())
	}
	r.decide(e, inbound{msg: again, from: t.from, missed: t.tried})
}

// notes returns the outgoing route trace: the incoming trace plus this node's entry for hop.
func (t *transit) notes(e env.Env, hop surrogate.Hop, rtt time.Duration) []*wire.HopNote {
	if t.note == nil {
		return t.in.Notes
	}
	return appendNote(t.in.Notes, &wire.HopNote{
		Node: t.note.Node, Rule: hop.Rule, Level: uint32(hop.Level), Digit: uint32(hop.Digit), Pointers: t.note.Pointers,
		RttUs: uint64(rtt / time.Microsecond), HeldUs: uint64(e.Now().Sub(t.since) / time.Microsecond),
	})
}

// appendNote returns a copy of the route trace with line appended, or the trace itself if it is
// full.
func appendNote(notes []*wire.HopNote, line *wire.HopNote) []*wire.HopNote {
	if len(notes) == wire.MaxNotes {
		return notes
	}
	return append(slices.Clone(notes), line)
}
