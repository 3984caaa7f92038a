package routing

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/window"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// pace bounds how many requests of this node's applications are under way at once. What the links
// cannot carry waits or is refused where it begins, before it has cost a byte. Later every hop
// that it has come would be in vain.
//
// The window shrinks when a hop says that it is busy, and when this node's own uplink is behind. A
// late answer does not shrink it: a handler may take its time.
//
// Invariants: order has all of underWay, in the order in which they left; nothing under way is
// older than maxUnderWay when it is counted.
type pace struct {
	window   window.Window
	lastBusy mono.Time            // when a node was busy last, 0: never
	lastUsed mono.Time            // when at least half of the window was under way last, 0: never
	underWay map[uint64]mono.Time // since when, by call
	order    []numbered           // these, and what was answered since the first of them left
	queue    []*transit           // what waits for room, oldest first
}

const (
	// firstWindow is the window of a node that knows nothing yet. It doubles with each round trip
	// to the first hop.
	firstWindow = 8
	maxWindow   = 8192
	// busyShare is what is left of the window, or of twice what is under way, when a node is busy.
	// If less than minBusy is under way, it is the share of that: the node may be busy because of
	// others.
	busyShare = 0.7
	minBusy   = firstWindow
	// maxUnderWay is how long an unanswered request counts as under way. It may be lost.
	maxUnderWay = 1500 * time.Millisecond
	// restartAfter is how long after a node was busy last the window doubles again.
	restartAfter = 30 * time.Second
	// maxQueueWait is how long the first in the queue may have waited when another request is
	// queued.
	maxQueueWait = time.Second
	maxQueue     = 1024
	// queueInterval is how often the queue is looked at while no answer comes.
	queueInterval = 50 * time.Millisecond
)

func newPace() pace {
	return pace{window: window.New(firstWindow, maxWindow), underWay: make(map[uint64]mono.Time)}
}

// isPaced reports whether requests of this kind are those of applications. Maintenance paces
// itself.
func isPaced(k wire.BodyKind) bool {
	return k == wire.BodyKind_BODY_MESSAGE || k == wire.BodyKind_BODY_LOCATE
}

// hasRoom reports whether another request may leave.
func (p *pace) hasRoom(now mono.Time) bool {
	if p.window.Steady() && now.Sub(p.lastBusy) > restartAfter {
		p.window.Restart(firstWindow)
	}
	p.expire(now)
	return p.window.Room(len(p.underWay)) > 0
}

// began notes that a request leaves.
func (p *pace) began(call uint64, now mono.Time) {
	p.underWay[call] = now
	p.order = append(p.order, numbered{call, now})
	if p.window.Room(2*len(p.underWay)) == 0 {
		p.lastUsed = now
	}
}

// expire forgets what is no longer under way.
func (p *pace) expire(now mono.Time) {
	for len(p.order) > 0 {
		first := p.order[0]
		if _, underWay := p.underWay[first.id]; underWay && now.Sub(first.since) < maxUnderWay {
			return
		}
		delete(p.underWay, first.id)
		p.order = p.order[1:]
	}
}

// answered notes the answer to a request, however late. While the window doubles, it has grown
// already when the first hop took the request.
func (p *pace) answered(call uint64, now mono.Time) {
	if p.window.Steady() {
		p.grow(now)
	}
	delete(p.underWay, call)
}

// grow lets the window grow by one request that got through. It does not grow while less than half
// of it is used: then nothing shows that the network carries more.
func (p *pace) grow(now mono.Time) {
	if p.lastUsed != 0 && now.Sub(p.lastUsed) < maxUnderWay {
		p.window.Came(1)
	}
}

// refused shrinks the window because a node was too busy for a request, once for all requests that
// were under way together.
func (p *pace) refused(call uint64, now mono.Time) {
	if left, ok := p.underWay[call]; ok && (p.lastBusy == 0 || left > p.lastBusy) {
		p.shrink(now)
	}
	delete(p.underWay, call)
}

// uplinkBusy shrinks the window because this node's own uplink is behind.
func (p *pace) uplinkBusy(now mono.Time) {
	if p.lastBusy == 0 || now.Sub(p.lastBusy) >= maxUnderWay/2 {
		p.shrink(now)
	}
}

func (p *pace) shrink(now mono.Time) {
	p.window.Limit(max(2*len(p.underWay), minBusy))
	p.window.Cut(busyShare)
	p.lastBusy = now
}

// noteAnswer takes the answer to a request that began here into account.
func (r *Router) noteAnswer(e env.Env, m *wire.Routed, why wire.Refusal) {
	switch {
	case !isPaced(m.BodyKind):
	case why == wire.Refusal_REFUSAL_BUSY:
		r.pace.refused(m.Call, e.Now())
	default:
		r.pace.answered(m.Call, e.Now())
	}
}

// noteAccepted notes that the next hop has taken an envelope. While the window doubles, that
// counts for a request that began here like an answer, for which a handler may take its time.
func (r *Router) noteAccepted(e env.Env, t *transit) {
	if t.from == r.tables.Self && t.in != nil && isPaced(t.msg.BodyKind) && !r.pace.window.Steady() {
		r.pace.grow(e.Now())
		r.sendQueued(e)
	}
}

// HasRoom reports whether another request of an application may leave at once.
func (r *Router) HasRoom(e env.Env) bool {
	if r.links.UplinkDelay(e.Now()) > maxUplinkDelay {
		r.pace.uplinkBusy(e.Now())
	}
	return len(r.pace.queue) == 0 && r.pace.hasRoom(e.Now())
}

// queueOrRefuse keeps a request that begins here until there is room for it. If others have waited
// for too long, it refuses the request. It reports whether it has done either.
func (r *Router) queueOrRefuse(e env.Env, t *transit) bool {
	p := &r.pace
	_, begun := p.underWay[t.msg.Call] // it has waited already, and was decided about again
	switch {
	case t.from != r.tables.Self || !isPaced(t.msg.BodyKind) || begun:
		return false
	case r.HasRoom(e):
		p.began(t.msg.Call, e.Now())
		return false
	case len(p.queue) >= maxQueue || len(p.queue) > 0 && e.Now().Sub(p.queue[0].since) > maxQueueWait:
		r.refuseQueued(e, t)
	default:
		p.queue = append(p.queue, t)
		r.armQueue(e)
	}
	return true
}

// refuseQueued tells the machine of a request that it has not left.
func (r *Router) refuseQueued(e env.Env, t *transit) {
	r.upcalls[t.in.BodyKind].OnLost(e, t.in, wire.Refusal_REFUSAL_BUSY)
}

func (r *Router) armQueue(e env.Env) {
	e.SetTimer(env.TimerKey{Machine: env.Routing, What: timerPace}, queueInterval)
}

// sendQueued lets as many queued requests leave as there is room for.
func (r *Router) sendQueued(e env.Env) {
	p := &r.pace
	for len(p.queue) > 0 && p.hasRoom(e.Now()) {
		t := p.queue[0]
		p.queue = p.queue[1:]
		if !e.Now().Before(t.deadline) {
			r.refuseQueued(e, t)
			continue
		}
		p.began(t.msg.Call, e.Now())
		if t.via.IsZero() {
			r.sendOn(e, t)
		} else {
			r.send(e, t, surrogate.Hop{To: t.via, Rule: wire.Rule_RULE_NONE})
		}
	}
	if len(p.queue) > 0 {
		r.armQueue(e)
	}
}
