package messages

import (
	"fmt"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/window"
)

// Lanes isolate applications and destinations from each other. A lane limits the concurrent sends
// to one application on one destination to what that application can handle. Further sends wait in
// the lane, where they use neither the router's congestion window nor the destination's handlers.
// A send that has waited for half of its time ends as busy, because the other half may be needed
// for the reply.

const (
	// maxLaneWindow is a little less than the number of messages that an otherwise idle node accepts
	// for one application from one neighbor (see hasRoomFor).
	maxLaneWindow = 500
	// maxLaneWaiting is the number of sends that may wait in one lane.
	maxLaneWaiting = 1024
	// laneBusyFactor multiplies the window when the destination refuses a message as busy.
	laneBusyFactor = 0.8
	// laneRecovery is the time without a refusal after which the window grows exponentially again.
	laneRecovery = 3 * time.Second
)

const reasonSaturated = "the destination's handlers were saturated for half of the call's time"

// peerApp identifies one application on one node.
type peerApp struct {
	peer idspace.ID
	app  string
}

// A lane exists while it has active or waiting sends.
type lane struct {
	peerApp
	window   window.Window
	active   int       // sends that hold a place in the window
	waiting  []*send   // oldest first
	lastBusy mono.Time // time of the last decrease of the window
}

func (l *lane) isFull() bool { return len(l.waiting) > 0 || l.window.Available(l.active) == 0 }

// laneIsFull reports whether a send to app on node to would have to wait.
func (c *Carrier) laneIsFull(to idspace.ID, app string) bool {
	l := c.lanes[peerApp{to, app}]
	return l != nil && l.isFull()
}

// enterLane reports whether s may be sent to the destination now. Otherwise s waits in the lane, or
// has ended.
func (c *Carrier) enterLane(e env.Env, s *send, to idspace.ID) bool {
	key := peerApp{to, s.App}
	if s.lane != nil && s.lane.peerApp == key {
		return !s.waiting
	}
	c.leaveLane(e, s)
	l := c.lanes[key]
	if l == nil {
		l = &lane{peerApp: key, window: window.New(maxLaneWindow, maxLaneWindow)}
		c.lanes[key] = l
	}
	switch {
	case !l.isFull():
		s.lane = l
		l.active++
		return true
	case len(l.waiting) >= maxLaneWaiting:
		s.reason = fmt.Sprintf("at most %d calls can wait for one destination", maxLaneWaiting)
		c.end(e, s, env.Busy)
	case e.Now() >= s.waitUntil:
		s.reason = reasonSaturated
		c.end(e, s, env.Busy)
	default:
		l.enqueue(e, s, len(l.waiting))
	}
	return false
}

// enqueue makes s wait at the given position.
func (l *lane) enqueue(e env.Env, s *send, at int) {
	s.lane, s.waiting = l, true
	l.waiting = slices.Insert(l.waiting, at, s)
	setTimer(e, timerLane, s.Call, s.waitUntil.Sub(e.Now()))
}

// leaveLane removes s from its lane, if it has one.
func (c *Carrier) leaveLane(e env.Env, s *send) {
	l := s.lane
	if l == nil {
		return
	}
	if s.waiting {
		i := slices.Index(l.waiting, s)
		l.waiting = slices.Delete(l.waiting, i, i+1)
		stopTimer(e, timerLane, s.Call)
	} else {
		l.active--
	}
	s.lane, s.waiting = nil, false
	l.admit(e)
	if l.active == 0 {
		delete(c.lanes, l.peerApp)
	}
}

// admit gives the free places of the window to waiting sends. A timer starts each of them, because
// a send can end as soon as it starts, which would admit the next one recursively.
func (l *lane) admit(e env.Env) {
	for len(l.waiting) > 0 && l.window.Available(l.active) > 0 {
		s := l.waiting[0]
		l.waiting[0], l.waiting = nil, l.waiting[1:]
		s.waiting = false
		l.active++
		setTimer(e, timerLane, s.Call, 0)
	}
}

// onLaneTimer starts a send that has been admitted, or ends one that has waited for too long.
func (c *Carrier) onLaneTimer(e env.Env, s *send) {
	switch {
	case s == nil || s.lane == nil || s.call != 0:
	case s.waiting:
		s.reason = reasonSaturated
		c.end(e, s, env.Busy)
	default:
		c.try(e, s, s.lane.peer)
	}
}

// onHandled grows the window after a reply.
func (l *lane) onHandled(now mono.Time) {
	if l.window.Steady() && now.Sub(l.lastBusy) > laneRecovery {
		l.window.Restart(1)
	}
	l.window.Acked(1)
}

// onBusy shrinks the window because the destination has refused a message that was sent at the
// given time. A burst of refusals counts only once.
func (l *lane) onBusy(sent, now mono.Time) {
	if sent >= l.lastBusy {
		l.window.Limit(l.active)
		l.window.Cut(laneBusyFactor)
		l.lastBusy = now + 1
	}
}

// retryInLane makes a send that its destination has refused as busy wait for another attempt, and
// reports whether it did. Waiting helps only if this node's other sends occupy the destination.
func (c *Carrier) retryInLane(e env.Env, s *send) bool {
	l := s.lane
	if !s.handlersBusy || l == nil || s.waiting || l.active < 2 || e.Now() >= s.waitUntil || s.mayBeDelivered() {
		return false
	}
	s.handlersBusy = false
	l.active--
	l.enqueue(e, s, 0)
	l.admit(e)
	return true
}

// hasBetterLane reports whether s would wait for the chosen server, although there may be others.
func (c *Carrier) hasBetterLane(s *send) bool {
	return !s.Choice.Sole && c.laneIsFull(s.Choice.Server.Server, s.App)
}
