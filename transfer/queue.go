package transfer

import (
	"cmp"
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
)

// A task is a chunk that is needed. Sources read only request and item.
type task struct {
	request request
	item    int
	cost    int64
	asked   []asked   // the sources with an unanswered request
	notAt   []*server // the servers that do not have the item
	chunk   *chunk    // nil until one has arrived
	removed bool      // from the queue
}

// mayBeAt reports whether s is not known to lack the chunk.
func (t *task) mayBeAt(s *server) bool { return !slices.Contains(t.notAt, s) && !s.damaged[t.item] }

// A position identifies a chunk of a download.
type position struct {
	item   int
	offset int64
}

type asked struct {
	source *source
	at     time.Time
}

// A queue decides which source is asked for which chunk, and verifies the chunks in order.
type queue struct {
	items   []Item // their checkpoints advance as chunks are verified
	missing []int
	local   map[position]LocalChunk // those that have yet to be verified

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
	return q.queued == 0 || (q.queued < maxQueued && q.belowBuffer())
}

// belowBuffer reports whether the queue holds less than its buffer, if it has one.
func (q *queue) belowBuffer() bool { return q.buffer == nil || q.queued < q.buffer() }

func (q *queue) done() bool { return q.item == len(q.items) && len(q.tasks) == 0 }

// assign sends s requests until its window is full. all lists the sources, including s.
func (q *queue) assign(s *source, all []*source) {
	hasCapacity := func() bool { return s.open && s.inFlight < s.window }
	if !hasCapacity() {
		return
	}
	q.retry = slices.DeleteFunc(q.retry, func(t *task) bool {
		preferred := func(o *source) bool { return o.role != spare && t.mayBeAt(o.server) }
		leftToOthers := func() bool { return s.role == spare && slices.ContainsFunc(all, preferred) }
		if !hasCapacity() || !t.mayBeAt(s.server) || leftToOthers() {
			return false
		}
		t.ask(s)
		return true
	})
	if s.role == spare && slices.ContainsFunc(all, func(o *source) bool { return o.role != spare }) {
		return
	}
	// Both sides of a race get the same chunks, so that none is late whoever loses.
	q.hedge(s, all, func(o *source) bool {
		return s.role == challenger || o.role == challenger || (peerPrice*peerPrice).beats(s.meter.rate(), o.meter.rate())
	})
	for hasCapacity() && q.item < len(q.items) && q.end != awaitingSize && q.hasRoom() {
		t := q.push()
		if t.chunk == nil && t.mayBeAt(s.server) {
			t.ask(s)
		}
		q.retryIfOrphaned(t)
	}
	untested := s.meter.total == 0 && s.inFlight == 0
	q.hedge(s, all, func(o *source) bool { return untested || peerPrice.beats(s.meter.rate(), o.meter.rate()) })
}

// hedge asks s for the chunks that only slower sources have been asked for, a while ago.
func (q *queue) hedge(s *source, all []*source, slower func(*source) bool) {
	if !slices.ContainsFunc(all, func(o *source) bool { return o != s && o.inFlight > 0 && slower(o) }) {
		return
	}
	now := time.Now()
	promising := func(a asked) bool {
		racing := s.role == challenger || a.source.role == challenger
		justAsked := !racing && now.Sub(a.at) < sampleTime+a.source.RTT
		return a.source == s || justAsked || !slower(a.source)
	}
	for _, t := range q.tasks {
		if s.inFlight >= s.window {
			return
		}
		if t.chunk == nil && len(t.asked) > 0 && t.mayBeAt(s.server) && !slices.ContainsFunc(t.asked, promising) {
			t.ask(s)
		}
	}
}

func (t *task) ask(s *source) {
	s.lastAsked = time.Now()
	t.asked = append(t.asked, asked{s, s.lastAsked})
	s.inFlight += t.cost
	s.requests <- t // The channel holds a full window.
}

// push adds the next task.
func (q *queue) push() *task {
	item := q.items[q.item]
	t := &task{request: request{guid: item.GUID, offset: lastChunk, size: item.Size}, item: q.item, cost: ChunkSize}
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
	q.end = cmp.Or(q.end, item.Offset, item.Size)
	if q.end == 0 {
		q.end = awaitingSize
	} else {
		t.request.offset = lastOffset(q.end)
		t.cost = max(q.end-t.request.offset, minCost)
		if l, ok := q.local[position{t.item, t.request.offset}]; ok {
			t.chunk = &chunk{Checkpoint: Checkpoint{item.Size, l.Offset, l.Before}, after: l.After}
		}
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
	sent = t.asked[i].at
	t.asked = slices.Delete(t.asked, i, i+1)
	s.inFlight -= t.cost
	return sent, true
}

// received stores a chunk, unless another source was faster.
func (q *queue) received(s *source, t *task, c *chunk) {
	sent, _ := t.answered(s)
	for _, a := range t.asked {
		if a.at.Before(sent) {
			a.source.overtaken = true
		}
	}
	if c.received.Sub(sent) < targetDelay+s.RTT {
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

// release requeues the requests to a server, and its chunks of the items that it has damaged.
func (q *queue) release(s *server) {
	for _, t := range q.tasks {
		t.answered(s.source)
	}
	q.discardDamaged(s)
}

// discardDamaged requeues the chunks from s of the items that it has damaged.
func (q *queue) discardDamaged(s *server) {
	q.retry = q.retry[:0]
	for _, t := range q.tasks {
		if t.chunk != nil && t.chunk.from == s && s.damaged[t.item] {
			putBuffer(t.chunk.data)
			t.chunk = nil
		}
		q.retryIfOrphaned(t)
	}
}

// discardFirst requeues the first task, whose chunk is wrong.
func (q *queue) discardFirst() {
	q.tasks[0].chunk = nil
	q.retryIfOrphaned(q.tasks[0])
}

// discardPatches requeues the tasks whose chunks came as patches. After a wrong one, finding the
// others one by one would take a round trip each.
func (q *queue) discardPatches(tasks ...*task) {
	for _, t := range tasks {
		if t.chunk != nil && t.chunk.patched && !t.removed {
			putBuffer(t.chunk.data)
			t.chunk = nil
			q.retryIfOrphaned(t)
		}
	}
}

// skip gives up an item.
func (q *queue) skip(item int) {
	q.missing = append(q.missing, item)
	q.tasks = slices.DeleteFunc(q.tasks, func(t *task) bool {
		if t.item == item {
			t.removed = true
			q.queued -= t.cost
		}
		return t.removed
	})
	q.retry = slices.DeleteFunc(q.retry, func(t *task) bool { return t.removed })
	if q.item == item {
		q.continueAt(0)
	}
}

// ready reports whether the first task's chunk has arrived.
func (q *queue) ready() bool { return len(q.tasks) > 0 && q.tasks[0].chunk != nil }

// left returns the number of bytes that remain in backward order, or maxSize if that is unknown.
func (q *queue) left() int64 {
	first := q.item
	if len(q.tasks) > 0 {
		first = q.tasks[0].item
	}
	return bytesLeft(q.items[first:])
}

func bytesLeft(items []Item) (bytes int64) {
	for _, item := range items {
		bytes = min(bytes+cmp.Or(item.Offset, item.Size, maxSize), maxSize)
	}
	return bytes
}

// localLeft returns about how many of the remaining bytes are in local chunks.
func (q *queue) localLeft() (bytes int64) {
	for at := range q.local { // unordered: a sum
		bytes += min(ChunkSize, cmp.Or(q.items[at.item].Size, maxSize)-at.offset)
	}
	return bytes
}

// pop verifies the first task's chunk, and removes the task if the chunk is right. c is nil if it
// has not arrived.
func (q *queue) pop() (index int, c *chunk, ok bool) {
	if !q.ready() {
		return 0, nil, false
	}
	t := q.tasks[0]
	delete(q.local, position{t.item, t.chunk.Offset})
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
