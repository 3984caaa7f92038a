package transfer

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry"
)

const (
	// maxQueued bounds the cost of the chunks that are requested or await verification. A chunk
	// costs its size in bytes, but at least minCost.
	maxQueued = 32 << 20
	minCost   = 16 << 10
	// A source's window grows while its responses take less than targetDelay beyond the round trip,
	// and shrinks otherwise. It thus covers the bandwidth-delay product, and a slow server holds few
	// chunks.
	minWindow   = 2 << 20
	maxWindow   = 24 << 20
	targetDelay = 500 * time.Millisecond
	maxRequests = maxWindow/minCost + 1
	// hedgeDelay is how long a chunk may be in flight before an idle server is asked for it too.
	hedgeDelay = 2 * time.Second
)

// A task is a chunk that is needed. Sources read only request.
type task struct {
	request request
	item    int
	cost    int64
	asked   []asked   // the sources with an unanswered request
	notAt   []*server // the servers that do not have the item
	chunk   *chunk    // nil until one has arrived
	removed bool      // from the queue
}

type asked struct {
	source *source
	at     time.Time
}

// A queue decides which source is asked for which chunk, and verifies the chunks in order.
type queue struct {
	items   []Item // their checkpoints advance as chunks are verified
	missing []int

	tasks  []*task // in the order of verification
	retry  []*task // those that have neither a chunk nor a request
	queued int64   // total cost of tasks

	// The next task is the chunk of items[item] that ends at end. If end is 0, the item has not begun.
	item int
	end  int64

	// In forward order there is one item, whose Offset is that of the next task. Its last chunk is
	// not part of the queue.
	states []State      // the state after each chunk; nil in backward order
	buffer func() int64 // lowers maxQueued; may be nil
}

// awaitingSize is the value of queue.end until an item's last chunk has revealed its size.
const awaitingSize = -1

func newQueue(items []Item) *queue { return &queue{items: slices.Clone(items)} }

func newForwardQueue(item Item, states []State, buffer func() int64) *queue {
	q := &queue{items: []Item{item}, states: states, buffer: buffer}
	if item.Offset == lastOffset(item.Size) {
		q.item++
	}
	return q
}

func (q *queue) hasRoom() bool {
	return q.queued == 0 || q.queued < maxQueued && (q.buffer == nil || q.queued < q.buffer())
}

func (q *queue) done() bool { return q.item == len(q.items) && len(q.tasks) == 0 }

// assign sends s requests until its window is full.
func (q *queue) assign(s *source) {
	for s.open && s.inFlight < s.window {
		t := q.next(s)
		if t == nil {
			return
		}
		t.asked, s.inFlight = append(t.asked, asked{s, time.Now()}), s.inFlight+t.cost
		s.requests <- t // The channel has room for a full window.
	}
}

func (q *queue) next(s *source) *task {
	mayHave := func(t *task) bool { return !slices.Contains(t.notAt, s.server) }
	if i := slices.IndexFunc(q.retry, mayHave); i >= 0 {
		t := q.retry[i]
		q.retry = slices.Delete(q.retry, i, i+1)
		return t
	}
	if q.item < len(q.items) && q.end != awaitingSize && q.hasRoom() {
		return q.push()
	}
	if s.inFlight > 0 {
		return nil
	}
	for _, t := range q.tasks {
		if t.chunk == nil && len(t.asked) > 0 && mayHave(t) && time.Since(t.asked[len(t.asked)-1].at) > hedgeDelay {
			return t
		}
	}
	return nil
}

// push adds the next task.
func (q *queue) push() *task {
	item := q.items[q.item]
	t := &task{request: request{item.GUID, lastChunk, item.Size}, item: q.item, cost: ChunkSize}
	if q.states == nil {
		q.stepBackward(t, item)
	} else {
		t.request.offset = item.Offset
		if q.items[0].Offset += ChunkSize; q.items[0].Offset == lastOffset(item.Size) {
			q.item++
		}
	}
	q.tasks, q.queued = append(q.tasks, t), q.queued+t.cost
	return t
}

// stepBackward makes t the task for the chunk that ends at q.end.
func (q *queue) stepBackward(t *task, item Item) {
	if q.end == 0 {
		q.end = item.Offset
	}
	if q.end == 0 {
		q.end = item.Size
	}
	if q.end == 0 {
		q.end = awaitingSize
	} else {
		t.request.offset = lastOffset(q.end)
		t.cost = max(q.end-t.request.offset, minCost)
		q.continueAt(t.request.offset)
	}
}

// continueAt makes the next task end at offset, or begin the next item if that is 0.
func (q *queue) continueAt(offset int64) {
	if q.end = offset; offset == 0 {
		q.item++
	}
}

// answered removes the request of s from t, and returns when it was sent.
func (t *task) answered(s *source) (sent time.Time, ok bool) {
	i := slices.IndexFunc(t.asked, func(a asked) bool { return a.source == s })
	if i < 0 {
		return sent, false
	}
	sent, t.asked, s.inFlight = t.asked[i].at, slices.Delete(t.asked, i, i+1), s.inFlight-t.cost
	return sent, true
}

// received stores a chunk, unless another source was faster.
func (q *queue) received(s *source, t *task, c *chunk) {
	if sent, _ := t.answered(s); c.received.Sub(sent) < targetDelay+s.server.RTT {
		s.window = min(s.window+t.cost, maxWindow)
	} else {
		s.window = max(s.window-t.cost, minWindow)
	}
	if t.chunk != nil || t.removed {
		putBuffer(c.data)
		return
	}
	t.chunk = c
}

// supply stores a chunk that has not come from a source.
func (q *queue) supply(t *task, c *chunk) {
	t.chunk = c
	q.retry = slices.DeleteFunc(q.retry, func(other *task) bool { return other == t })
}

// notAt records that the server of s does not have the chunk.
func (q *queue) notAt(s *source, t *task) {
	t.answered(s)
	t.notAt = append(t.notAt, s.server)
	q.retryIfOrphaned(t)
}

func (q *queue) retryIfOrphaned(t *task) {
	if t.chunk == nil && len(t.asked) == 0 && !t.removed {
		q.retry = append(q.retry, t)
	}
}

// release requeues the requests to a server. If it has sent a wrong chunk, its chunks are discarded
// too.
func (q *queue) release(s *server, lied bool) {
	q.retry = q.retry[:0]
	for _, t := range q.tasks {
		t.answered(s.source)
		if lied && t.chunk != nil && t.chunk.from == s {
			putBuffer(t.chunk.data)
			t.chunk = nil
		}
		q.retryIfOrphaned(t)
	}
}

// skipMissing gives up the items of which no source has a chunk.
func (q *queue) skipMissing(sources []*source) {
	for len(sources) > 0 {
		i := slices.IndexFunc(q.retry, func(t *task) bool {
			return !slices.ContainsFunc(sources, func(s *source) bool { return !slices.Contains(t.notAt, s.server) })
		})
		if i < 0 {
			return
		}
		item := q.retry[i].item
		q.missing = append(q.missing, item)
		q.tasks = slices.DeleteFunc(q.tasks, func(t *task) bool {
			if t.item == item {
				t.removed, q.queued = true, q.queued-t.cost
			}
			return t.removed
		})
		q.retry = slices.DeleteFunc(q.retry, func(t *task) bool { return t.removed })
		if q.item == item {
			q.continueAt(0)
		}
	}
}

// pop verifies the first task's chunk, and removes the task if the chunk is right. c is nil if it
// has not arrived.
func (q *queue) pop() (index int, c *chunk, ok bool) {
	if len(q.tasks) == 0 || q.tasks[0].chunk == nil {
		return 0, nil, false
	}
	t := q.tasks[0]
	c, item := t.chunk, &q.items[t.item]
	switch {
	case q.states != nil:
		ok = leads(q.states, c)
	case c.isLast():
		ok = tapestry.GUID(c.after[:]) == item.GUID
	default:
		ok = c.after == item.State
	}
	if !ok {
		return t.item, c, false
	}
	if q.states == nil {
		item.Checkpoint = c.Checkpoint
	}
	if t.request.offset == lastChunk {
		q.continueAt(c.Offset)
	}
	q.tasks[0], t.chunk, t.removed = nil, nil, true
	q.tasks, q.queued = q.tasks[1:], q.queued-t.cost
	return t.item, c, true
}
