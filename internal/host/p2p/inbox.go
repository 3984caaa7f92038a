package p2p

import (
	"container/heap"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// checkCost is what the check of one signature counts as processing time. It is a fixed figure,
// because readers run side by side: the time that one measures depends on the others.
const checkCost = 100 * time.Microsecond

// arrival is a message from a peer. It has passed all checks.
type arrival struct {
	from    idspace.ID
	message wire.Message
	size    int
	share   *share
	begun   bool // the machine has done a part of its work
}

// inbox has the frames that wait for the loop, in two queues for each peer. The next frame comes
// from the queue that has used the least processing time lately. So a peer with expensive messages
// delays another one by the message at which the loop works, and by none that waits
// (start-time fair queueing, Goyal, Vin and Cheng 1996).
//
// One of the two is for requests, replies and signs of life. These take little time, and somebody
// waits for them. So they do not wait for ten thousand pointers that the same peer passes on for
// somebody else.
//
// A peer with a full queue is read no further. Its own writes block then, and nothing is lost.
type inbox struct {
	maxFrames int           // of all peers together
	ready     chan struct{} // holds a token while frames may wait

	mu      sync.Mutex
	frames  int // that wait, of all peers
	waiting shareQueue
	// used is the processing time of the peer that was served last. A peer that has been quiet
	// begins there: it neither pays for long ago, nor has it saved anything.
	used time.Duration
}

// share is one peer's share of the loop, for one of its two queues.
type share struct {
	maxFrames, maxBytes int
	freed               chan struct{} // holds a token when a frame is done
	refused             atomic.Bool   // its frames are dropped: the peer is not admitted any more

	// inbox.mu guards these.
	queue         []arrival // those before next are done
	next          int
	frames, bytes int           // that wait, or that the loop works at
	used          time.Duration // processing time so far, on the scale of inbox.used
	slot          int           // its index in inbox.waiting
}

func newInbox(frames int) *inbox { return &inbox{maxFrames: frames, ready: make(chan struct{}, 1)} }

func newShare(frames, bytes int) *share {
	return &share{maxFrames: frames, maxBytes: bytes, freed: make(chan struct{}, 1)}
}

// put adds a frame when there is room for it in the queue of its peer. checks is how many
// signatures were checked for the peer since its last frame. put returns false if ctx ends first.
func (b *inbox) put(ctx context.Context, a arrival, checks int) bool {
	for !b.try(a, checks) {
		select {
		case <-a.share.freed:
		case <-ctx.Done():
			return false
		}
	}
	wake(b.ready)
	return true
}

// try adds a frame if there is room. A single frame of a peer always has room, whatever its size
// and whatever others have sent. So a peer only ever waits for its own frames.
func (b *inbox) try(a arrival, checks int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	s := a.share
	if s.frames > 0 && (s.frames >= s.maxFrames || s.bytes+a.size > s.maxBytes || b.frames >= b.maxFrames) {
		return false
	}
	s.frames++
	s.bytes += a.size
	b.frames++
	if s.push(a); len(s.queue) == 1 {
		s.used = max(s.used, b.used)
		heap.Push(&b.waiting, s)
	}
	if checks > 0 {
		s.used += time.Duration(checks) * checkCost
		heap.Fix(&b.waiting, s.slot)
	}
	return true
}

// take removes the next frame. It returns false if none waits.
func (b *inbox) take() (a arrival, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.waiting) == 0 {
		return a, false
	}
	s := b.waiting[0]
	if a = s.pop(); len(s.queue) == 0 {
		heap.Pop(&b.waiting)
	}
	b.frames--
	b.used = s.used
	if len(b.waiting) > 0 {
		wake(b.ready)
	}
	return a, true
}

// done ends the work at a frame, which took so long.
func (b *inbox) done(a arrival, took time.Duration) {
	s := a.share
	b.mu.Lock()
	s.frames--
	s.bytes -= a.size
	s.used += took
	if len(s.queue) > 0 {
		heap.Fix(&b.waiting, s.slot)
	}
	b.mu.Unlock()
	wake(s.freed)
}

// flush waits until nothing of a share waits any more. It returns false if ctx ends first.
func (b *inbox) flush(ctx context.Context, s *share) bool {
	defer wake(s.freed) // for others who wait for room
	for !b.unused(s) {
		select {
		case <-s.freed:
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// keep puts a frame back whose work took so long and is not done. It comes before the others of its
// peer.
func (b *inbox) keep(a arrival, took time.Duration) {
	s := a.share
	b.mu.Lock()
	defer b.mu.Unlock()
	a.begun = true
	s.used += took
	b.frames++
	if s.unpop(a); len(s.queue) == 1 {
		heap.Push(&b.waiting, s)
	} else {
		heap.Fix(&b.waiting, s.slot)
	}
	wake(b.ready)
}

// len returns how many frames wait.
func (b *inbox) len() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.frames
}

// unused reports whether nothing of a peer waits.
func (b *inbox) unused(s *share) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return s.frames == 0
}

// push adds a frame to the queue. It uses the memory of those that are done.
func (s *share) push(a arrival) {
	if s.next > 0 && len(s.queue) == cap(s.queue) {
		s.queue = slices.Delete(s.queue, 0, s.next)
		s.next = 0
	}
	s.queue = append(s.queue, a)
}

// pop removes the first frame from the queue, which is emptied when all are done.
func (s *share) pop() (a arrival) {
	a, s.queue[s.next] = s.queue[s.next], arrival{}
	if s.next++; s.next == len(s.queue) {
		s.queue, s.next = s.queue[:0], 0
	}
	return a
}

// unpop puts a frame back before all others.
func (s *share) unpop(a arrival) {
	if s.next == 0 {
		s.queue = slices.Insert(s.queue, 0, a)
		return
	}
	s.next--
	s.queue[s.next] = a
}

// shareQueue has the peers whose frames wait, ordered by the processing time that they have used.
// It is a heap.
type shareQueue []*share

func (q shareQueue) Len() int           { return len(q) }
func (q shareQueue) Less(i, j int) bool { return q[i].used < q[j].used }

func (q shareQueue) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].slot, q[j].slot = i, j
}

func (q *shareQueue) Push(s any) {
	s.(*share).slot = len(*q)
	*q = append(*q, s.(*share))
}

func (q *shareQueue) Pop() any {
	last := len(*q) - 1
	s := (*q)[last]
	(*q)[last] = nil
	*q = (*q)[:last]
	return s
}
