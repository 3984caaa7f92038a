package routing

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// transit is an envelope on its way through this node: under way to the next hop, parked, or
// waiting for room to begin.
type transit struct {
	msg      *wire.Routed  // as it goes out, but for its transmission number
	in       *wire.Routed  // a request as it came; nil for replies
	note     *wire.HopNote // this node's line in its explanation, nil if none is wanted
	since    mono.Time     // when it came
	from     idspace.ID    // the hop before; Self if it began here
	owner    idspace.ID    // the neighbor in whose share of the router it waits
	deadline mono.Time
	awaited  mono.Time     // until when joining nodes wait for its answer; 0: they do not
	via      idspace.ID    // the first hop, if it was chosen without the tables
	unseen   bool          // its machine has not been asked yet
	dial     time.Duration // how long the next transmission may take if the hop is dialed
	path     []byte        // the way back of a reply that goes straight to its origin

	to     idspace.ID // the hop that has to acknowledge it
	sent   mono.Time
	tried  []idspace.ID // hops that did not acknowledge it since it was last parked
	misses int          // how many did not, ever
}

// forward sends a request on, or keeps it until there is a way and room for it.
func (r *Router) forward(e env.Env, p passage) {
	if !r.mayWait(p.from) {
		drop(e, "router full", p.from)
		r.refuse(e, p.out, p.from, wire.Refusal_REFUSAL_BUSY)
		return
	}
	out := p.out.Copy()
	out.Path = append(append(make([]byte, 0, len(out.Path)+idspace.Size), out.Path...), r.tables.Self[:]...)
	out.HopsLeft--
	t := &transit{
		msg: out, in: p.in, note: p.note, since: e.Now(), from: p.from, owner: p.from, deadline: r.deadline(e, p.out),
		unseen: p.unseen, dial: p.dial,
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
	switch {
	case r.queueOrRefuse(e, t):
	case p.hop.Wait:
		r.park(e, t)
	default:
		r.send(e, t, p.hop)
	}
}

// send gives an envelope to a neighbor, once that is known to live if it matters.
func (r *Router) send(e env.Env, t *transit, hop surrogate.Hop) {
	if r.mustKnock(e, t, hop.To) {
		r.knock(e, t, hop)
		return
	}
	r.transmit(e, t, hop)
}

// transmit sends an envelope and waits for the acknowledgement.
func (r *Router) transmit(e env.Env, t *transit, hop surrogate.Hop) {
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
		r.tellForwarded(e, out, hop)
		return
	}
	r.lastTx++
	out.Tx = r.lastTx
	t.to, t.sent = hop.To, e.Now()
	r.pending[out.Tx] = t
	r.count(t.owner, 1)
	if t.misses == 0 {
		r.budget.earn()
	}
	timeout := t.backOff(r.links.Timeout(hop.To))
	if t.dial > 0 {
		e.SendDial(hop.To, out)
		timeout, t.dial = max(timeout, t.dial), 0
	} else {
		e.Send(hop.To, out)
	}
	e.SetTimer(hopTimer(out.Tx), timeout)
	r.tellForwarded(e, out, hop)
}

func (r *Router) tellForwarded(e env.Env, out *wire.Routed, hop surrogate.Hop) {
	e.Emit(&env.Forwarded{
		Call: env.Call(out.Call), Kind: out.BodyKind, Key: r.target(out), To: hop.To,
		Rule: hop.Rule, Reply: out.Reply, Resent: out.Resent,
	})
}

// needsNoAck reports whether a reply to a neighbor goes out without an acknowledgement. The
// neighbor has just sent something, in most cases the request, and the link loses nothing while
// both ends live. If the reply is lost all the same, the origin asks again. It cannot do that with
// a message of an application, which may be delivered only once. So replies to these are
// acknowledged.
func (r *Router) needsNoAck(e env.Env, m *wire.Routed, to idspace.ID) bool {
	at, ok := r.links.Heard(to)
	return ok && !r.cfg.Lossy && m.BodyKind != wire.BodyKind_BODY_MESSAGE && e.Now().Sub(at) < time.Second
}

// millisecondsTo returns the time from now to a later moment, as a message states it: at least 1,
// because 0 means that there is no such moment.
func millisecondsTo(then, now mono.Time) uint32 {
	return uint32(max(then.Sub(now)/time.Millisecond, 1))
}

func hopTimer(tx uint64) env.TimerKey {
	return env.TimerKey{Machine: env.Routing, What: timerHop, N: tx}
}

// OnAck takes a neighbor's acknowledgement of envelopes. Every transmission has its own number, so
// an acknowledgement that comes too late still tells that the neighbor lives and how long the link
// takes. Otherwise a link that has become slower would be given up again and again.
func (r *Router) OnAck(e env.Env, from idspace.ID, a *wire.Ack) {
	for _, tx := range a.Earlier {
		if t := r.pending[tx]; t != nil && t.to == from {
			r.forget(e, tx)
			r.noteAccepted(e, t)
		}
	}
	arrived := e.Now().Add(-min(time.Duration(a.WaitedUs)*time.Microsecond, wire.MaxAckWait))
	if t := r.pending[a.Tx]; t != nil && t.to == from {
		e.Post(&env.Heard{Peer: from, RTT: max(arrived.Sub(t.sent), 0)})
		r.forget(e, a.Tx)
		if a.Busy && t.in != nil { // replies are never turned away
			r.turnedAway(e, t)
		} else {
			r.noteAccepted(e, t)
		}
	} else if late := r.timedOut.find(a.Tx); late != nil && late.to == from {
		e.Post(&env.Heard{Peer: from, RTT: max(arrived.Sub(late.sent), 0)})
		late.to = idspace.ID{}
	}
}

// forget stops waiting for an acknowledgement.
func (r *Router) forget(e env.Env, tx uint64) {
	r.count(r.pending[tx].owner, -1)
	delete(r.pending, tx)
	e.StopTimer(hopTimer(tx))
}

// sendOn finds a way for an envelope that is not under way.
func (r *Router) sendOn(e env.Env, t *transit) {
	switch {
	case !e.Now().Before(t.deadline):
		drop(e, "deadline", t.from)
		if t.from == r.tables.Self && !t.msg.Reply && !t.msg.Resent {
			r.refuse(e, t.msg, t.from, wire.Refusal_REFUSAL_NO_ROUTE) // it never left
		}
	case t.msg.Reply:
		r.sendReply(e, t)
	default:
		r.sendRequest(e, t)
	}
}

// sendRequest sends a request to its next hop. If this node has become the root meanwhile, or the
// machine has not seen the request, it is decided about again.
func (r *Router) sendRequest(e env.Env, t *transit) {
	hop := r.nextHop(t.msg, t.tried)
	if hop.Rule == wire.Rule_RULE_ROOT && !r.Active() && slices.Contains(wire.IDs(t.msg.Excluded), r.tables.Self) {
		hop = r.proxy(t.msg, t.tried)
	}
	switch {
	case hop.Wait:
		r.park(e, t)
	case hop.Rule == wire.Rule_RULE_ROOT || t.unseen:
		r.decideAgain(e, t)
	default:
		r.send(e, t, hop)
	}
}

// decideAgain decides about a request as if it had just come, unless another copy was served
// meanwhile.
func (r *Router) decideAgain(e env.Env, t *transit) {
	if t.from != r.tables.Self && r.answeredAgain(e, t.in) {
		return
	}
	again := t.in.Copy()
	again.Resent = t.msg.Resent
	again.DeadlineMs = millisecondsTo(t.deadline, e.Now())
	if t.awaited != 0 {
		again.AwaitedMs = millisecondsTo(t.awaited, e.Now())
	}
	r.decide(e, visit{msg: again, from: t.from, missed: t.tried})
}

// notes returns the explanation as it leaves here: with this node's line, about the hop that is
// taken.
func (t *transit) notes(e env.Env, hop surrogate.Hop, rtt time.Duration) []*wire.HopNote {
	if t.note == nil {
		return t.in.Notes
	}
	return appendNote(t.in.Notes, &wire.HopNote{
		Node: t.note.Node, Rule: hop.Rule, Level: uint32(hop.Level), Digit: uint32(hop.Digit), Pointers: t.note.Pointers,
		RttUs: uint64(rtt / time.Microsecond), HeldUs: uint64(e.Now().Sub(t.since) / time.Microsecond),
	})
}

// appendNote returns an explanation with one more line, if there is room for it.
func appendNote(notes []*wire.HopNote, line *wire.HopNote) []*wire.HopNote {
	if len(notes) == wire.MaxNotes {
		return notes
	}
	return append(slices.Clone(notes), line)
}

// park keeps an envelope until heartbeat has judged the suspects in its way.
func (r *Router) park(e env.Env, t *transit) {
	t.tried = nil
	r.parked = append(r.parked, t)
	r.count(t.owner, 1)
	r.unparkIn(e, r.cfg.Park)
}

// unparkIn sets when parked envelopes look for a way again, unless they do so sooner.
func (r *Router) unparkIn(e env.Env, in time.Duration) {
	at := e.Now().Add(in)
	if r.unparkAt == 0 || at < r.unparkAt {
		r.unparkAt = at
		e.SetTimer(env.TimerKey{Machine: env.Routing, What: timerPark}, in)
	}
}

// unpark finds ways for all parked envelopes.
func (r *Router) unpark(e env.Env) {
	parked := r.parked
	r.parked, r.unparkAt = nil, 0
	for _, t := range parked {
		r.count(t.owner, -1)
		r.sendOn(e, t)
	}
}
