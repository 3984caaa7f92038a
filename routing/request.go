package routing

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// Route originates a request. The caller sets Call, Key, BodyKind and Body, and optionally Exact,
// Excluded, Explain and DeadlineMs. The caller must not use m afterwards.
func (r *Router) Route(e env.Env, m *wire.Routed) {
	r.RouteAround(e, m, nil)
}

// RouteAround is like Route, but is meant for retrying an unanswered request. It avoids the first
// hops listed in tried, provided that some other neighbor also makes progress toward the key. It
// returns the chosen first hop, or zero if there is none yet.
func (r *Router) RouteAround(e env.Env, m *wire.Routed, tried []idspace.ID) (first idspace.ID) {
	r.initRequest(m)
	first = r.hops.nextHopAround(m, tried).To
	r.decide(e, inbound{msg: m, from: r.tables.Self, avoid: tried})
	return first
}

// RouteVia originates a request with the given first hop. That node need not be a neighbor; it is
// dialed if there is no link. A joining node contacts its seed this way.
func (r *Router) RouteVia(e env.Env, m *wire.Routed, first idspace.ID) {
	r.initRequest(m)
	hop := surrogate.Hop{To: first, Rule: wire.Rule_RULE_NONE}
	dial := dialTimeout
	if _, linked := r.links.RTT(first); linked && m.BodyKind == wire.BodyKind_BODY_LOCATE && e.Conn(first).State == env.Open {
		dial = 0 // A neighbor that hangs is then suspected before the next lookup chooses it.
	}
	r.forward(e, decision{out: m, from: r.tables.Self, hop: hop, note: r.hops.newHopNote(m, hop), dial: dial})
}

// RouteDirect originates a request that no node but its destination, m.Key, may see. It is lost if
// that node fails a probe, which dials it if there is no link.
func (r *Router) RouteDirect(e env.Env, m *wire.Routed) {
	r.initRequest(m)
	hop := surrogate.Hop{To: wire.ID(m.Key), Rule: wire.Rule_RULE_NONE}
	r.forward(e, decision{out: m, from: r.tables.Self, hop: hop, note: r.hops.newHopNote(m, hop), direct: true})
}

// initRequest sets the hop limit and the default deadline of a new request.
func (r *Router) initRequest(m *wire.Routed) {
	m.HopsLeft = wire.MaxHops
	if m.DeadlineMs == 0 {
		m.DeadlineMs = uint32(r.cfg.TTL / time.Millisecond)
	}
}

// OnRouted handles an envelope received from a neighbor.
func (r *Router) OnRouted(e env.Env, from idspace.ID, m *wire.Routed) {
	busy := r.shouldShed(e, from, m)
	if m.Tx != 0 {
		e.Send(from, &wire.Ack{Tx: m.Tx, Busy: busy})
	}
	if busy {
		return
	}
	if m.Reply && isMessage(m) && r.links.Barred.HasAny(from, m.Trail) {
		drop(e, "reply from a node that is not admitted", from)
		return
	}
	if m.Reply {
		r.onReply(e, m, from, "")
		return
	}
	n := len(m.Path)
	if n == 0 || idspace.ID(m.Path[n-idspace.Size:]) != from {
		drop(e, "path does not end at the sender", from)
		return
	}
	if r.handleDuplicate(e, m) {
		return
	}
	// Only the first copy of a request is forwarded. Otherwise, under congestion, retransmissions
	// would double the number of copies at each hop.
	switch key := dedupKey(m); {
	case r.arrived.find(key) == nil:
		r.arrived.add(key, e.Now())
		r.decide(e, inbound{msg: m, from: from})
	case !r.Active() && ByWayOfMembers(m) && hasID(m.Path, r.tables.Self):
		r.refuse(e, m, from, wire.Refusal_REFUSAL_NOT_JOINED) // the join request has looped back
	}
}

// dedupKey returns the key by which duplicates of a request are detected. The call number alone is
// not enough, because a request may legitimately revisit a node after its routing state has
// changed. The key therefore also depends on:
//   - the lengths of m.Excluded and m.Routers
//   - whether a route hint has redirected the request (Exact)
//   - whether the request is following route hints (Follow)
func dedupKey(m *wire.Routed) uint64 {
	key := m.Call + uint64(len(m.Excluded))
	if m.Exact {
		key += wire.MaxExclude + 1
	}
	key += 2 * (wire.MaxExclude + 1) * uint64(len(m.Routers))
	if m.Follow {
		key = ^key
	}
	return key
}

// inbound is a request that has arrived at this node or originates here.
type inbound struct {
	msg    *wire.Routed
	from   idspace.ID   // previous hop; Self if the request originates here
	avoid  []idspace.ID // next hops to avoid if there is an alternative
	missed []idspace.ID // next hops that did not acknowledge the request
}

// decision is a request together with the routing decision for it. Requests are immutable: if the
// outgoing request differs from the incoming one, it is a copy.
type decision struct {
	msg  *wire.Routed // the request to consume or refuse at this node
	out  *wire.Routed // the request to forward to the next hop
	in   *wire.Routed // the request as received, if a hint or relay changed it; otherwise nil
	from idspace.ID   // previous hop; Self if the request originates here
	hop  surrogate.Hop
	note *wire.HopNote // this node's entry in the route trace; nil unless Explain is set

	viaProxy    bool          // this node is still joining and forwards the request to a member
	soon        bool          // this node will be the root once it is a member
	needsUpcall bool          // the upcall has not been called for this request yet
	dial        time.Duration // if nonzero, dial the next hop with this timeout
	direct      bool          // see RouteDirect
}

// decide chooses the next hop of a request and calls its upcall. It then completes, refuses or
// forwards the request.
func (r *Router) decide(e env.Env, v inbound) {
	if !r.joining.shouldProxy(v.msg, v.from) { // A router that a joining node does not know may well be alive.
		v.msg = r.hops.skipStaleRouters(v.msg)
	}
	u := r.upcalls.of(v.msg.BodyKind)
	if u == nil {
		r.refuse(e, v.msg, v.from, wire.Refusal_REFUSAL_NO_HANDLER)
		return
	}
	if barred := r.links.Barred; barred.HasAny(v.from, v.msg.Path) || (v.msg.Exact && barred.HasAny(r.tables.Self, v.msg.Key)) {
		r.refuse(e, v.msg, v.from, wire.Refusal_REFUSAL_NO_ROUTE)
		return
	}
	if r.joining.shouldHold(v) && r.hasQuota(v.from) {
		r.joining.hold(v, e.Now())
		r.charges.add(v.from, 1)
		return
	}
	p := r.chooseHop(e, u, v)
	if isRoot(p.hop) && !r.proceedAsRoot(e, &p) {
		return
	}
	p.note = r.hops.newHopNote(p.msg, p.hop)
	switch {
	case r.runUpcall(e, u, &p):
		r.recordConsumed(e, &p)
	case isRoot(p.hop):
		r.refuse(e, p.msg, p.from, wire.Refusal_REFUSAL_NO_ROUTE)
	case p.msg.HopsLeft == 0 || len(p.msg.Path) == wire.MaxHops*idspace.Size:
		drop(e, "hop limit", p.from)
		r.refuse(e, p.msg, p.from, wire.Refusal_REFUSAL_NO_ROUTE)
	default:
		if p.viaProxy && p.soon {
			r.joining.trackProxied(e, p.msg)
		}
		r.forward(e, p)
	}
}

// chooseHop selects the next hop of a request: a proxy while this node is joining, otherwise a
// route hint if there is one, otherwise by surrogate distance.
func (r *Router) chooseHop(e env.Env, u Upcall, v inbound) decision {
	p := decision{msg: v.msg, out: v.msg, from: v.from, viaProxy: r.joining.shouldProxy(v.msg, v.from)}
	if p.viaProxy {
		p.out, p.hop, p.soon = r.joining.viaProxy(v.msg)
	} else {
		p.hop = r.hops.nextHopAround(v.msg, v.avoid)
	}
	if out, hop, ok := r.hops.routeByHint(e, u, v); ok && !p.viaProxy {
		p.in, p.msg, p.out, p.hop = v.msg, out, out, hop
	}
	return p
}

// runUpcall calls u.OnHop and reports whether the upcall consumed the request. The upcall may
// replace the body of the outgoing request.
func (r *Router) runUpcall(e env.Env, u Upcall, p *decision) bool {
	var body []byte
	r.upcallNote = p.note
	verdict := u.OnHop(e, p.out, At{
		Root: isRoot(p.hop), Soon: p.soon, Next: p.hop, From: p.from, Note: p.note, Body: &body,
	})
	r.upcallNote = nil
	if body != nil {
		p.out = p.out.Copy()
		p.out.Body = body
	}
	return verdict == Consumed
}

// recordConsumed remembers a request that the local upcall has consumed, so that duplicates of the
// request are not passed to the upcall.
func (r *Router) recordConsumed(e env.Env, p *decision) {
	rule := wire.Rule_RULE_POINTER
	if isRoot(p.hop) {
		rule = wire.Rule_RULE_ROOT
	}
	c := r.calls.add(p.msg.Call, e.Now())
	c.note = p.note
	if c.note != nil {
		c.arrived = e.Now()
	}
	e.Emit(&env.Arrived{
		Call: env.Call(p.msg.Call), Kind: p.msg.BodyKind, Key: wire.ID(p.msg.Key),
		Hops: len(p.msg.Path) / idspace.Size, Rule: rule,
	})
}

// refuse notifies the origin that request m cannot be served or forwarded.
func (r *Router) refuse(e env.Env, m *wire.Routed, from idspace.ID, why wire.Refusal) {
	if from == r.tables.Self {
		r.pacer.onAnswer(e, m, why)
		if u := r.upcalls.of(m.BodyKind); u != nil {
			u.OnLost(e, m, why)
		}
		return
	}
	r.completeCall(e, m, r.newReply(e, nil, why))
}

func drop(e env.Env, why string, peer idspace.ID) { e.Emit(&env.Dropped{Why: why, Peer: peer}) }
