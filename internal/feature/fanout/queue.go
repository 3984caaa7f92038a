package fanout

import (
	"errors"
	"slices"
	"sort"
	"time"
)

// A call waits for its handler if its message is next in line. Otherwise the server is catching up,
// and lets the call go. But a sender that is faster than the handler would then never let it catch
// up. So each call that goes spends a little more credit than a turn earns.
const (
	creditPerTurn = 7
	creditPerCall = 8
)

// The running handler may be waiting for the call of a queued message, directly or through other
// nodes. These timeouts limit how long a call waits behind one handler; see stallTimeoutOf.
const (
	stallTimeout        = 5 * time.Second
	publishStallTimeout = 250 * time.Millisecond
)

const (
	// maxWaiting is the number of messages of a stream that wait for missing ones.
	maxWaiting = 512
	// maxQueuedBytes limits the memory of all queues of a node. One queue gets half of it at most.
	maxQueuedBytes = 128 << 20
)

var errBacklog = errors.New("too many messages are waiting for their predecessors")

// A queue holds the messages of a stream that wait for their turns.
type queue struct {
	turns   []*turn // by rank
	bytes   int
	room    *int // the bytes that are left for all queues of this node
	credit  int
	current *turn // is being handled; the driver resets it afterwards
	began   time.Time
}

// add inserts a message by its number. One that is not ordered follows those that are here.
func (q *queue) add(t *turn) {
	t.rank = t.header.GetSeq()
	if t.header == nil && len(q.turns) > 0 {
		t.rank = q.turns[len(q.turns)-1].rank
	}
	q.turns = slices.Insert(q.turns, sort.Search(len(q.turns), func(i int) bool { return q.turns[i].rank > t.rank }), t)
	q.bytes += t.size()
	*q.room -= t.size()
}

func (q *queue) pop() *turn {
	t := q.turns[0]
	q.turns[0], q.turns = nil, q.turns[1:]
	if len(q.turns) == 0 {
		q.turns = nil // An idle stream keeps no array.
	}
	q.bytes -= t.size()
	*q.room += t.size()
	return t
}

// concurrentWith returns the next messages, as far as their calls have overlapped with that of t.
func (q *queue) concurrentWith(t *turn) (numbers spans) {
	for _, u := range q.turns {
		if u.header == nil || len(t.number.minus(u.before)) == 0 {
			break
		}
		numbers = numbers.plus(u.number).newest(anyCount)
	}
	return numbers
}

// isFull reports whether too many messages are waiting between a missing one and t.
func (o *order) isFull(t *turn) bool {
	absent := o.outstanding(t.held)
	return len(absent) > 0 && o.waiting.intersect(between(absent[0].lo, t.header.Seq)).count() >= maxWaiting
}

// isQueued reports whether a predecessor of t has yet to get its turn.
func (o *order) isQueued(t *turn) bool { return len(o.waiting.intersect(t.before)) > 0 }

// stallTimeoutOf returns how long a call waits behind a running handler. nested means that a
// handler has made the call with its own context, and published that this node has begun a call
// since the running handler began. In a cycle of handlers that wait for each other's calls,
// published holds when the latest call arrives, so no waiting call has to watch it.
func stallTimeoutOf(nested, published bool) time.Duration {
	switch {
	case !published:
		return stallTimeout
	case !nested:
		return publishStallTimeout
	}
	return 0
}

// untilBehind returns how much longer the call of t, which is queued or current, waits unless the
// order changes. If that is not positive, the call goes, which may have cost the given credit.
func (o *order) untilBehind(t *turn, cost int, timeout time.Duration, now time.Time) time.Duration {
	q := &o.queue
	switch {
	case t == q.current:
		return MaxSendTime
	case len(o.outstanding(t.held.plus(q.turns[0].held))) > 0:
		return 0
	case o.isQueued(t) && q.credit >= cost:
		q.credit -= cost
		return 0
	case q.current == nil:
		return stallTimeout
	}
	return timeout - min(now.Sub(q.began), now.Sub(t.arrived))
}
