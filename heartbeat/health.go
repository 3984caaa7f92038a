package heartbeat

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// health is Lifeguard's local health score; 0 is healthy. Late responses suggest that this node or
// its uplink is slow, so they raise the score and with it all timeouts. Missing responses do not
// raise the score, so that a mass failure does not slow down its own detection.
//
// Invariant: 0 <= score <= Config.Awareness.
type health struct {
	score, maxScore int
	timely          int // consecutive responses that arrived in time
}

// timelyPerRecovery is the number of consecutive timely responses that lowers the local health
// score by one. A single response is not enough, because close neighbors respond in time even when
// distant ones do not.
const timelyPerRecovery = 4

// answered updates the health score for a response that took rtt. The response is late if rtt
// exceeds timeout.
func (h *health) answered(rtt, timeout time.Duration) {
	if rtt > timeout {
		h.suspected()
		return
	}
	h.timely++
	if h.timely >= timelyPerRecovery {
		h.score, h.timely = max(h.score-1, 0), 0
	}
}

// suspected raises the score after a sign that this node is slow, such as a neighbor suspecting it.
func (h *health) suspected() { h.score, h.timely = min(h.score+1, h.maxScore), 0 }

// answered updates the local health score after neighbor id has responded within rtt. The score
// scales all link timeouts, including those that routing uses.
func (m *Monitor) answered(id idspace.ID, rtt time.Duration) {
	m.health.answered(rtt, m.probeTimeout(id))
	m.links.SetStretch(m.health.score)
}

// suspected raises the local health score, and with it all timeouts, after a sign that this node is
// slow: a neighbor suspects this node, or a timer fired late.
func (m *Monitor) suspected() {
	m.health.suspected()
	m.links.SetStretch(m.health.score)
}
