package routing

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/window"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// pacer is a congestion window that limits how many application requests originating at this node
// are in flight. Excess requests are queued or refused at the origin, before they use any
// bandwidth. Dropping them later would waste the hops already traveled.
//
// The window shrinks when a hop reports that it is busy, or when this node's uplink is congested. A
// late reply does not shrink it, because a handler may legitimately be slow, and neither does a
// refusal by a busy handler. The applications share the window equally: one that uses less than its
// share never waits.
//
// Invariants: order contains every call in inFlight, in send order; calls older than inFlightTTL
// are removed before inFlight is counted.
type pacer struct {
	links *links.Table

	window   window.Window
	lastBusy mono.Time // time of the last busy signal; 0 if never
	lastUsed mono.Time // last time at least half the window was in use; 0 if never
	inFlight map[uint64]pacedCall
	perApp   map[string]int // number of calls in inFlight by application; no zero entries
	order    []stampedID    // calls in send order; completed calls are removed lazily
	queue    []*transit     // requests waiting for window space, oldest first
}

// A pacedCall is a request in flight.
type pacedCall struct {
	sent mono.Time
	app  string // empty for a lookup
}

const (
	// initialWindow is the starting window size, in requests. During slow start the window doubles
	// with each round trip to the first hop.
	initialWindow = 8
	maxWindow     = 8192
	// busyFactor multiplies the window on a busy signal. Before that, the window is capped at twice
	// the number of requests in flight. The cap is never below minWindowCap: if this node has few
	// requests in flight, other senders have probably caused the overload.
	busyFactor   = 0.7
	minWindowCap = initialWindow
	// inFlightTTL is how long an unanswered request counts as in flight before it is presumed lost.
	inFlightTTL = 1500 * time.Millisecond
	// slowStartDelay is the time after the last busy signal at which slow start begins again.
	slowStartDelay = 30 * time.Second
	// maxQueueWait limits queuing delay: new requests are refused while the head of the queue has
	// waited longer than this.
	maxQueueWait = time.Second
	maxQueue     = 1024
	// queueInterval is how often the pacer tries to send queued requests while no replies arrive.
	queueInterval = 50 * time.Millisecond
)

func newPacer(table *links.Table) pacer {
	return pacer{
		links: table, window: window.New(initialWindow, maxWindow),
		inFlight: make(map[uint64]pacedCall), perApp: make(map[string]int),
	}
}

// isPaced reports whether requests of kind k come from applications and are subject to the pacer.
// Maintenance traffic has its own rate limits.
func isPaced(k wire.BodyKind) bool {
	return k == wire.BodyKind_BODY_MESSAGE || k == wire.BodyKind_BODY_LOCATE
}

// hasRoom reports whether the window allows another request to be sent.
func (p *pacer) hasRoom(now mono.Time) bool {
	if p.window.Steady() && now.Sub(p.lastBusy) > slowStartDelay {
		p.window.Restart(initialWindow)
	}
	p.expire(now)
	return p.window.Available(len(p.inFlight)) > 0
}

// belowShare reports whether app competes with others and uses less than its share of the window.
func (p *pacer) belowShare(app string) bool {
	used, apps := p.perApp[app], len(p.perApp)
	if used == 0 {
		apps++
	}
	return apps > 1 && float64(used*apps) < p.window.Size()
}

// remove stops counting a request as in flight.
func (p *pacer) remove(call uint64) {
	c, ok := p.inFlight[call]
	if !ok {
		return
	}
	delete(p.inFlight, call)
	p.perApp[c.app]--
	if p.perApp[c.app] == 0 {
		delete(p.perApp, c.app)
	}
}

// onSent records that a request was sent.
func (p *pacer) onSent(call uint64, app string, now mono.Time) {
	p.remove(call)
	p.inFlight[call] = pacedCall{now, app}
	p.perApp[app]++
	p.order = append(p.order, stampedID{call, now})
	if p.window.Available(2*len(p.inFlight)) == 0 {
		p.lastUsed = now
	}
}

// expire removes completed and timed-out requests from the front of order.
func (p *pacer) expire(now mono.Time) {
	for len(p.order) > 0 {
		first := p.order[0]
		if _, inFlight := p.inFlight[first.id]; inFlight && now.Sub(first.since) < inFlightTTL {
			return
		}
		p.remove(first.id)
		p.order = p.order[1:]
	}
}

// onReply records the reply to a request, even a late one. It grows the window, except during slow
// start, when the window grows on the first hop's acknowledgement instead.
func (p *pacer) onReply(call uint64, now mono.Time) {
	if p.window.Steady() {
		p.grow(now)
	}
	p.remove(call)
}

// grow credits the window with one successful request. It does nothing unless at least half of the
// window was recently in use, because an underused window says nothing about spare capacity.
func (p *pacer) grow(now mono.Time) {
	if p.lastUsed != 0 && now.Sub(p.lastUsed) < inFlightTTL {
		p.window.Acked(1)
	}
}

// onBusy shrinks the window because a node refused call as busy. A call sent before the last
// decrease does not shrink the window again, so a burst of refusals counts only once.
func (p *pacer) onBusy(call uint64, now mono.Time) {
	if c, ok := p.inFlight[call]; ok && (p.lastBusy == 0 || c.sent > p.lastBusy) {
		p.shrink(now)
	}
	p.remove(call)
}

// onUplinkBusy shrinks the window because this node's own uplink is congested.
func (p *pacer) onUplinkBusy(now mono.Time) {
	if p.lastBusy == 0 || now.Sub(p.lastBusy) >= inFlightTTL/2 {
		p.shrink(now)
	}
}

func (p *pacer) shrink(now mono.Time) {
	p.window.Limit(max(2*len(p.inFlight), minWindowCap))
	p.window.Cut(busyFactor)
	p.lastBusy = now
}

// onAnswer updates the congestion window when a request that originated here is answered or
// refused.
func (p *pacer) onAnswer(e env.Env, m *wire.Routed, why wire.Refusal) {
	if !isPaced(m.BodyKind) {
		return
	}
	if why == wire.Refusal_REFUSAL_BUSY && !m.HandlersBusy() {
		p.onBusy(m.Call, e.Now())
	} else {
		p.onReply(m.Call, e.Now())
	}
}

func (p *pacer) armQueue(e env.Env) {
	e.SetTimer(env.TimerKey{Machine: env.Routing, What: timerPace}, queueInterval)
}

// isOpen reports whether a new request can be sent immediately. It first shrinks the window if the
// uplink is congested.
func (p *pacer) isOpen(now mono.Time) bool {
	if p.links.UplinkDelay(now) > maxUplinkDelay {
		p.onUplinkBusy(now)
	}
	return len(p.queue) == 0 && p.hasRoom(now)
}

// mustAdmit reports whether m is subject to the window, and is not merely being rerouted.
func (p *pacer) mustAdmit(m *wire.Routed) bool {
	_, isInFlight := p.inFlight[m.Call]
	return isPaced(m.BodyKind) && !isInFlight
}

// admit applies the window to a request of app. If the window is full, it queues the request, or
// rejects it if the queue is too long or too slow.
func (p *pacer) admit(e env.Env, t *transit, app string) admission {
	isOpen := p.isOpen(e.Now())
	switch {
	case isOpen || p.belowShare(app):
		p.onSent(t.msg.Call, app, e.Now())
		return admitted
	case p.staysInSite(t), staysInRegion(t.msg): // It does not wait behind those that cross the uplink.
		return admitted
	case len(p.queue) >= maxQueue || (len(p.queue) > 0 && e.Now().Sub(p.queue[0].since) > maxQueueWait):
		return rejected
	}
	p.queue = append(p.queue, t)
	p.armQueue(e)
	return deferred
}

// unqueue drops a call from the queue, and reports whether it was there.
func (p *pacer) unqueue(call uint64) bool {
	queued := len(p.queue)
	p.queue = slices.DeleteFunc(p.queue, func(t *transit) bool { return t.msg.Call == call })
	return len(p.queue) < queued
}

// pop removes and returns the oldest queued request. The queue must not be empty.
func (p *pacer) pop() *transit {
	t := p.queue[0]
	p.queue = p.queue[1:]
	return t
}

// staysInSite reports whether t is a query within this node's site, in an overlay of several sites.
func (p *pacer) staysInSite(t *transit) bool {
	l := p.links.Link(t.via)
	return t.msg.BodyKind == wire.BodyKind_BODY_LOCATE && l != nil && l.InSite() && !p.links.AllWithin(links.SiteRTT)
}

// paceAck reports to the pacer that the next hop accepted t. During slow start, the window grows on
// this acknowledgement instead of on the reply, which a slow handler may delay.
func (r *Router) paceAck(e env.Env, t *transit) {
	if t.from == r.tables.Self && t.in != nil && isPaced(t.msg.BodyKind) && !r.pacer.window.Steady() {
		r.pacer.grow(e.Now())
		r.sendQueued(e)
	}
}

// HasRoom reports whether another application request can be sent immediately.
func (r *Router) HasRoom(e env.Env) bool {
	return r.pacer.isOpen(e.Now())
}

// queueOrRefuse applies the congestion window to a request that originates here. It returns false
// if the caller may send the request now.
func (r *Router) queueOrRefuse(e env.Env, t *transit) bool {
	if t.from != r.tables.Self || !r.pacer.mustAdmit(t.msg) {
		return false
	}
	a := r.pacer.admit(e, t, r.upcalls.appOf(t.msg))
	if a == rejected {
		r.upcalls.refuseUnsent(e, t.in)
	}
	return a != admitted
}

// Unqueue drops a request of this node that still waits for the congestion window, and reports
// whether there was one.
func (r *Router) Unqueue(call uint64) bool { return r.pacer.unqueue(call) }

// sendQueued sends as many queued requests as the window allows.
func (r *Router) sendQueued(e env.Env) {
	p := &r.pacer
	for len(p.queue) > 0 && p.hasRoom(e.Now()) {
		t := p.pop()
		if !e.Now().Before(t.deadline) {
			r.upcalls.refuseUnsent(e, t.in)
			continue
		}
		p.onSent(t.msg.Call, r.upcalls.appOf(t.msg), e.Now())
		if t.via.IsZero() {
			r.reroute(e, t)
		} else {
			r.send(e, t, surrogate.Hop{To: t.via, Rule: wire.Rule_RULE_NONE})
		}
	}
	if len(p.queue) > 0 {
		p.armQueue(e)
	}
}
