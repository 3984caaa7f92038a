package dial

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/window"
)

const (
	// initialWindow is the number of handshakes with which a node begins. Their first packets fill
	// the queue of a slow link.
	initialWindow = 3
	// awaitedHeadroom is by how many handshakes those that a caller awaits may exceed a large
	// window. They may double a small one.
	awaitedHeadroom = 4
	// A handshake leaves the window after twice the mean time, within these bounds. Its host is then
	// probably dead, and its retransmissions have become rare.
	minOverdue = 300 * time.Millisecond
	maxOverdue = time.Second
	// crowd is about how many nodes dial a joining node that fills an empty slot.
	crowd      = 24
	maxStagger = 10 * time.Second
	// collapseTTL is how long a congested handshake says something about the link.
	collapseTTL = 6 * time.Second
	// maxOverloadPause is the time between two dials if all of them time out on a slow link.
	maxOverloadPause = 15 * time.Second
	// overloadTTL is how long after a congested handshake timeouts count as overload.
	overloadTTL = 3 * time.Minute
	// slowStartDelay is the time without congestion after which slow start begins again.
	slowStartDelay = time.Minute
)

// A handshakeWindow is the congestion control that transports lack between their connections. It
// grows with prompt handshakes, and halves with one that has met loss or a queue. A timeout does
// not change it, because dead hosts say nothing about this node's link; but see overloadPause.
type handshakeWindow struct {
	size       window.Window
	limit      int
	inFlight   []*Dial       // oldest first
	mean       time.Duration // of completed handshakes; 0 before the first
	heldAt     mono.Time     // when it last held a dial back
	beganAt    mono.Time     // when the last dial started
	cutAt      mono.Time
	acceptedAt mono.Time // when a peer last connected to this node
	timeouts   timeoutShare
}

func newHandshakeWindow(limit int) handshakeWindow {
	return handshakeWindow{size: window.New(min(initialWindow, limit), limit), limit: limit}
}

func (w *handshakeWindow) isFull() bool { return len(w.inFlight) >= w.limit }

// isCollapsed reports whether a recent handshake has cut the window down to one.
func (w *handshakeWindow) isCollapsed(now mono.Time) bool {
	return w.size.Steady() && w.size.Size() < 2 && now.Sub(w.cutAt) < collapseTTL
}

// overloadPause returns the time between two dials if most handshakes on a slow link time out, and
// otherwise 0. Their hosts are then more likely congested than dead.
func (w *handshakeWindow) overloadPause(now mono.Time) time.Duration {
	slow := w.size.Steady() && w.size.Size() < 2 && now.Sub(w.cutAt) < overloadTTL
	if !slow || now.Sub(w.timeouts.lastAt) > 2*maxOverloadPause {
		return 0
	}
	return time.Duration(max(2*w.timeouts.share-1, 0) * float64(maxOverloadPause))
}

// isDialing reports whether a requested handshake with id is in flight.
func (w *handshakeWindow) isDialing(id idspace.ID) bool {
	return slices.ContainsFunc(w.inFlight, func(d *Dial) bool { return d.To == id && !d.Search })
}

func (w *handshakeWindow) begin(d *Dial) { w.inFlight, w.beganAt = append(w.inFlight, d), d.since }

// opensAt returns when a dial may start if none ends earlier. Starts are spread over the time of a
// handshake, because a burst overflows a short queue.
func (w *handshakeWindow) opensAt(now mono.Time, p env.Priority) (at mono.Time) {
	size, count := int(w.size.Size()), len(w.inFlight)
	if p == env.Awaited {
		size += min(size, awaitedHeadroom)
	} else if count > 0 {
		at = w.inFlight[count-1].since.Add(w.mean / time.Duration(size))
	}
	if p < env.Awaited && w.isCollapsed(now) { // Inbound handshakes share the link, and cannot be paced.
		at = max(at, w.acceptedAt.Add(w.mean))
	}
	pause := w.overloadPause(now)
	if p == env.Awaited {
		pause /= 3
	}
	at = max(at, w.beganAt.Add(pause))
	if count >= size {
		at = max(at, w.inFlight[count-size].since.Add(min(max(2*w.mean, minOverdue), maxOverdue)))
	}
	if now < at {
		w.heldAt = now
	}
	return at
}

// stagger returns the time in which a link like this node's can accept a crowd of handshakes. It is
// 0 unless the node has met congestion.
func (w *handshakeWindow) stagger() time.Duration {
	if !w.size.Steady() {
		return 0
	}
	return min(crowd*w.mean/time.Duration(w.size.Size()), maxStagger)
}

func (w *handshakeWindow) end(now mono.Time, d *Dial, r Result) {
	w.inFlight = slices.DeleteFunc(w.inFlight, func(o *Dial) bool { return o == d })
	w.timeouts.record(now, d, r)
	if d.Search || (r != Connected && r != Congested) { // A search may need no handshake, or several.
		return
	}
	took := min(now.Sub(d.since), maxOverdue)
	w.mean = cmp.Or(w.mean, took)
	w.mean += (took - w.mean) / 4
	switch {
	case r == Congested && w.cutAt <= d.since:
		w.size.Cut(0.5)
		w.cutAt = now
	case r == Connected && d.since <= w.heldAt:
		if now.Sub(w.cutAt) > slowStartDelay {
			w.size.Restart(1)
		}
		w.size.Acked(1)
	}
}

// A timeoutShare is the smoothed share of the handshakes that time out.
type timeoutShare struct {
	share  float64
	last   idspace.ID // the contact that timed out last
	lastAt mono.Time
}

func (t *timeoutShare) record(now mono.Time, d *Dial, r Result) {
	switch {
	case d.priority == env.Background: // These are expected to fail.
	case r == TimedOut && d.To != t.last:
		*t = timeoutShare{share: t.share + (1-t.share)/8, last: d.To, lastAt: now}
	case r == Connected || r == Congested:
		t.share -= t.share / 4
	}
}

// isBottleneck reports whether the window is in congestion avoidance below its initial size, and
// has recently held a dial back.
func (w *handshakeWindow) isBottleneck(now mono.Time) bool {
	return w.size.Steady() && w.size.Size() < initialWindow && now.Sub(w.heldAt) < 2*maxOverdue
}
