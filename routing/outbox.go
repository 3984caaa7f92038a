package routing

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// Flow control per link: the host drops frames when its send queue to a peer is full. The router
// therefore limits the unacknowledged application envelopes to each peer, so that they always fit
// in that queue. Further envelopes wait in the router, and their acknowledgement timers start only
// when they are sent. Small envelopes have a limit of their own, and so overtake large ones.

const (
	// maxSmallBody is the size in bytes up to which an envelope counts as small.
	maxSmallBody = 2 << 10
	// maxSmallInFlight and maxLargeInFlight limit the unacknowledged envelopes to a neighbor: the
	// number of small ones, and the bytes of large ones.
	maxSmallInFlight = 256
	maxLargeInFlight = 768 << 10
	// nonNeighborShare divides both limits for other peers, whose send queues are smaller.
	nonNeighborShare = 8
)

// An outbox holds the flow control state for one peer. It exists only while it has envelopes in
// flight or waiting.
type outbox struct{ small, large linkWindow }

// A linkWindow limits the envelopes of one size class.
type linkWindow struct {
	inFlight int       // total cost of the unacknowledged envelopes
	waiting  []waiting // oldest first
}

// waiting is an envelope that waits for room in a linkWindow.
type waiting struct {
	*transit
	hop    surrogate.Hop
	queued mono.Time
}

// windowFor returns the window that m belongs to, m's cost in that window, and the window's size.
func (o *outbox) windowFor(m *wire.Routed) (w *linkWindow, cost, size int) {
	if len(m.Body) <= maxSmallBody {
		return &o.small, 1, maxSmallInFlight
	}
	return &o.large, len(m.Body), maxLargeInFlight
}

// stalled returns the oldest waiting envelope if it has waited longer than maxQueueWait.
func (w *linkWindow) stalled(now mono.Time) *transit {
	if len(w.waiting) == 0 || now.Sub(w.waiting[0].queued) <= maxQueueWait {
		return nil
	}
	return w.waiting[0].transit
}

// hasRoom reports whether w, a window of the given size for the peer to, allows another envelope.
func (r *Router) hasRoom(w *linkWindow, size int, to idspace.ID) bool {
	return w.inFlight < size/nonNeighborShare || w.inFlight < size && r.links.Linked(to)
}

// holdBack applies flow control to an envelope that is about to be sent. If the link's window is
// full, it queues the envelope, or refuses a new request if the queue is too slow. It returns false
// if the caller may send the envelope now.
func (r *Router) holdBack(e env.Env, t *transit, hop surrogate.Hop) bool {
	o := r.outboxes[hop.To]
	if o == nil || !isPaced(t.msg.BodyKind) {
		return false
	}
	w, _, size := o.windowFor(t.msg)
	switch {
	case len(w.waiting) == 0 && r.hasRoom(w, size, hop.To):
		return false
	case t.in != nil && !t.msg.Resent && w.stalled(e.Now()) != nil:
		r.refuse(e, t.in, t.from, wire.Refusal_REFUSAL_BUSY)
	default:
		w.waiting = append(w.waiting, waiting{t, hop, e.Now()})
		r.heldBack++
		r.charge(t.owner, 1)
	}
	return true
}

// countInFlight adds t to the window of its link (sign is 1), or removes it (sign is -1).
func (r *Router) countInFlight(t *transit, sign int) {
	if !isPaced(t.msg.BodyKind) {
		return
	}
	o := r.outboxes[t.to]
	if o == nil {
		o = new(outbox)
		r.outboxes[t.to] = o
	}
	w, cost, _ := o.windowFor(t.msg)
	w.inFlight += sign * cost
}

// sendHeldBack sends the waiting envelopes for a peer that fit in its windows. If the peer is
// suspected, it reroutes them instead. It must be called after the peer's envelopes have stopped
// being in flight.
func (r *Router) sendHeldBack(e env.Env, to idspace.ID) {
	if r.links.Suspect(to) {
		r.rerouteHeldBack(e, to)
	}
	o := r.outboxes[to]
	if o == nil {
		return
	}
	for _, w := range [...]*linkWindow{&o.small, &o.large} {
		for len(w.waiting) > 0 {
			next := w.waiting[0]
			if _, _, size := o.windowFor(next.msg); !r.hasRoom(w, size, to) {
				break
			}
			w.waiting[0], w.waiting = waiting{}, w.waiting[1:]
			r.heldBack--
			r.charge(next.owner, -1)
			if e.Now().Before(next.deadline) {
				r.transmitNow(e, next.transit, next.hop)
			} else {
				r.reroute(e, next.transit) // drops it
			}
		}
	}
	if r.outboxes[to] == o && o.small.inFlight == 0 && o.large.inFlight == 0 {
		delete(r.outboxes, to)
	}
}

// rerouteHeldBack chooses other next hops for the envelopes that wait for a peer. The peer has not
// received them, so they are not marked as Resent.
func (r *Router) rerouteHeldBack(e env.Env, to idspace.ID) {
	o := r.outboxes[to]
	if o == nil {
		return
	}
	all := slices.Concat(o.small.waiting, o.large.waiting)
	o.small.waiting, o.large.waiting = nil, nil
	for _, w := range all {
		r.heldBack--
		r.charge(w.owner, -1)
		w.tried = append(w.tried, to)
		r.reroute(e, w.transit)
	}
}

// repliesStalled reports whether replies to a peer have been waiting for longer than maxQueueWait.
// The peer's further requests would only produce more of them.
func (r *Router) repliesStalled(to idspace.ID, now mono.Time) bool {
	o := r.outboxes[to]
	if o == nil {
		return false
	}
	t := o.large.stalled(now)
	return t != nil && t.msg.Reply
}
