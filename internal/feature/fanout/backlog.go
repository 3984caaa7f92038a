package fanout

import (
	"errors"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A call waits for its handler if its message is next in line. Otherwise the server is catching up,
// and lets the call go. But a sender that is faster than the handler would then never let it catch
// up. So each call that goes spends a little more credit than a turn earns.
const (
	creditPerTurn = 7
	creditPerCall = 8
)

// maxWaiting is the number of messages of a stream that wait for missing ones.
const maxWaiting = 512

var errBacklog = errors.New("too many messages are waiting for their predecessors")

// timeouts returns how long successors wait for the handler of a message, and how long the message
// waits for all handlers. A handler that keeps pace with its sender needs less than that after the
// longest outage that is repaired.
func timeouts(h *wire.ServersHeader) (handler, backlog time.Duration) {
	if h.TimeoutMs == 0 { // No sender should omit it, but that must not end every wait.
		return GapTimeout, MaxSendTime / 2
	}
	return min(milliseconds(h.TimeoutMs), MaxSendTime), lifetime(h)
}

// isBehind reports whether the sender should stop waiting for the message, which
// costs the given credit. If it is undecided, the caller asks again after a change.
func (t *turn) isBehind(cost int) (behind, undecided bool) {
	switch {
	case !t.waiting.has(t.header.Seq):
	case len(t.outstanding(t.held.plus(t.awaited.intersect(t.before)))) > 0:
		behind = true
	case !t.isQueued():
	case t.credit >= cost:
		behind, t.credit = true, t.credit-cost
	default:
		undecided = true
	}
	return behind, undecided
}

// describe adds to an answer whether the handler has yet to start, and which predecessors are
// missing.
func (t *turn) describe(a *wire.ServersAnswer) *wire.ServersAnswer {
	a.Waiting = a.Waiting || t.waiting.plus(t.starting).has(t.header.Seq)
	a.Wants = t.absent().newest(maxHeld).pack()
	return a
}
