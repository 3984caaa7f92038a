package routing

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// Flow control per link: the host drops frames when its send queue to a peer is full. The router
// therefore limits the unacknowledged application envelopes to each peer, so that they always fit
// in that queue. Further envelopes wait in the router, where applications take turns, and their
// acknowledgement timers start only when they are sent. Small envelopes have a limit of their own,
// and so overtake large ones.
//
// The limit for large envelopes follows the link's bandwidth. What is in flight beyond the
// bandwidth-delay product only delays other frames, until their acknowledgements time out.

const (
	// maxSmallBody is the size in bytes up to which an envelope counts as small.
	maxSmallBody = 2 << 10
	// maxSmallInFlight limits the number of unacknowledged small envelopes to a neighbor.
	maxSmallInFlight = 256
	// The bytes of unacknowledged large envelopes are limited by a window within these bounds.
	minLargeInFlight = 64 << 10
	maxLargeInFlight = 768 << 10
	// maxLinkQueueDelay is the delay of acknowledgements, beyond the shortest, above which that window
	// shrinks.
	maxLinkQueueDelay = 25 * time.Millisecond
	// nonNeighborShare divides the maximums for other peers, whose send queues are smaller.
	nonNeighborShare = 8
)

// An outbox holds the flow control state for one peer. It exists only while it has envelopes in
// flight or waiting.
type outbox struct {
	small, large linkWindow
	minAckDelay  time.Duration // of the large envelopes; 0 before the first acknowledgement
}

func newOutbox() *outbox {
	return &outbox{
		small: linkWindow{size: maxSmallInFlight, maxSize: maxSmallInFlight},
		large: linkWindow{size: 2 * minLargeInFlight, maxSize: maxLargeInFlight},
	}
}

// A linkWindow limits the envelopes of one size class.
type linkWindow struct {
	size, maxSize int
	inFlight      int         // total cost of the unacknowledged envelopes
	queues        []*appQueue // in the order of their turns; none is empty
}

// An appQueue holds the envelopes of one application that wait for room in a linkWindow. Forwarded
// replies and envelopes without an application share the queue named "".
type appQueue struct {
	app     string
	waiting []waiting // oldest first
}

type waiting struct {
	*transit
	hop    surrogate.Hop
	queued mono.Time
}

// windowFor returns the window that m belongs to, and m's cost in that window.
func (o *outbox) windowFor(m *wire.Routed) (w *linkWindow, cost int) {
	if len(m.Body) <= maxSmallBody {
		return &o.small, 1
	}
	return &o.large, len(m.Body)
}

func (w *linkWindow) queueOf(app string) *appQueue {
	if i := slices.IndexFunc(w.queues, func(q *appQueue) bool { return q.app == app }); i >= 0 {
		return w.queues[i]
	}
	return nil
}

func (w *linkWindow) push(app string, next waiting) {
	q := w.queueOf(app)
	if q == nil {
		q = &appQueue{app: app}
		w.queues = append(w.queues, q)
	}
	q.waiting = append(q.waiting, next)
}

// pop removes the envelope whose turn it is. There must be one.
func (w *linkWindow) pop() waiting {
	q := w.queues[0]
	next := q.waiting[0]
	q.waiting[0], q.waiting = waiting{}, q.waiting[1:]
	if w.queues = slices.Delete(w.queues, 0, 1); len(q.waiting) > 0 {
		w.queues = append(w.queues, q)
	}
	return next
}

// stalled returns the oldest envelope of app if it has waited longer than maxQueueWait.
func (w *linkWindow) stalled(app string, now mono.Time) *transit {
	if q := w.queueOf(app); q != nil && now.Sub(q.waiting[0].queued) > maxQueueWait {
		return q.waiting[0].transit
	}
	return nil
}

// outboxSet is the part that limits the envelopes in flight on each link.
type outboxSet struct {
	links   *links.Table
	charges charges

	byPeer   map[idspace.ID]*outbox
	heldBack int // number of envelopes that wait in them
}

// hasRoom reports whether w, a window for the peer to, allows another envelope.
func (s *outboxSet) hasRoom(w *linkWindow, to idspace.ID) bool {
	return w.inFlight < w.size && (w.inFlight < w.maxSize/nonNeighborShare || s.links.Linked(to))
}

// admit applies flow control to an envelope that is about to be sent. If the link's window is full,
// it queues the envelope, or rejects a new request if the queue is too slow.
func (s *outboxSet) admit(t *transit, hop surrogate.Hop, now mono.Time) admission {
	o := s.byPeer[hop.To]
	if o == nil || !isPaced(t.msg.BodyKind) {
		return admitted
	}
	w, _ := o.windowFor(t.msg)
	if len(w.queues) == 0 && s.hasRoom(w, hop.To) {
		return admitted
	}
	app := cmp.Or(t.app, t.msg.App())
	if t.in != nil && !t.msg.Resent && w.stalled(app, now) != nil {
		return rejected
	}
	w.push(app, waiting{t, hop, now})
	s.heldBack++
	s.charges.add(t.owner, 1)
	return deferred
}

// countInFlight adds t to the window of its link (sign is 1), or removes it (sign is -1).
func (s *outboxSet) countInFlight(t *transit, sign int) {
	if !isPaced(t.msg.BodyKind) {
		return
	}
	o := s.byPeer[t.to]
	if o == nil {
		o = newOutbox()
		s.byPeer[t.to] = o
	}
	w, cost := o.windowFor(t.msg)
	w.inFlight += sign * cost
}

// adaptWindow resizes the window for large envelopes, after t was acknowledged at the given time.
// The window doubles per round trip while the link has no queue, and halves while it has one.
func (s *outboxSet) adaptWindow(t *transit, acked mono.Time) {
	if !isPaced(t.msg.BodyKind) || len(t.msg.Body) <= maxSmallBody {
		return
	}
	o, delay := s.byPeer[t.to], max(acked.Sub(t.sent), 1)
	o.minAckDelay = min(cmp.Or(o.minAckDelay, delay), delay)
	switch w := &o.large; {
	case delay-o.minAckDelay > maxLinkQueueDelay:
		w.size = max(w.size-len(t.msg.Body)/2, minLargeInFlight)
	case len(w.queues) > 0:
		w.size = min(w.size+len(t.msg.Body), w.maxSize)
	}
}

// repliesStalled reports whether replies of app to a peer have been waiting for longer than
// maxQueueWait. The peer's further requests would only produce more of them. A forwarded reply may
// belong to any application.
func (s *outboxSet) repliesStalled(to idspace.ID, app string, now mono.Time) bool {
	o := s.byPeer[to]
	if o == nil {
		return false
	}
	t := cmp.Or(o.large.stalled(app, now), o.large.stalled("", now))
	return t != nil && t.msg.Reply
}

// takeQueues removes the queues for a peer. The caller must discharge each of their envelopes.
func (s *outboxSet) takeQueues(to idspace.ID) []*appQueue {
	o := s.byPeer[to]
	if o == nil {
		return nil
	}
	all := slices.Concat(o.small.queues, o.large.queues)
	o.small.queues = nil
	o.large.queues = nil
	return all
}

// discharge stops counting an envelope that has left its queue.
func (s *outboxSet) discharge(w waiting) {
	s.heldBack--
	s.charges.add(w.owner, -1)
}

// removeIfIdle deletes o, if it is still the peer's outbox and has nothing in flight.
func (s *outboxSet) removeIfIdle(to idspace.ID, o *outbox) {
	if s.byPeer[to] == o && o.small.inFlight == 0 && o.large.inFlight == 0 {
		delete(s.byPeer, to)
	}
}

// sendHeldBack sends the waiting envelopes for a peer that fit in its windows. If the peer is
// suspected, it reroutes them instead. It must be called after the peer's envelopes have stopped
// being in flight.
func (r *Router) sendHeldBack(e env.Env, to idspace.ID) {
	if r.links.Suspect(to) {
		r.rerouteHeldBack(e, to)
	}
	o := r.outboxes.byPeer[to]
	if o == nil {
		return
	}
	for _, w := range [...]*linkWindow{&o.small, &o.large} {
		for len(w.queues) > 0 && r.outboxes.hasRoom(w, to) {
			next := w.pop()
			r.outboxes.discharge(next)
			if e.Now().Before(next.deadline) {
				r.transmitNow(e, next.transit, next.hop)
			} else {
				r.reroute(e, next.transit) // drops it
			}
		}
	}
	r.outboxes.removeIfIdle(to, o)
}

// rerouteHeldBack chooses other next hops for the envelopes that wait for a peer. The peer has not
// received them, so they are not marked as Resent.
func (r *Router) rerouteHeldBack(e env.Env, to idspace.ID) {
	for _, q := range r.outboxes.takeQueues(to) {
		for _, w := range q.waiting {
			r.outboxes.discharge(w)
			w.tried = append(w.tried, to)
			r.reroute(e, w.transit)
		}
	}
}
