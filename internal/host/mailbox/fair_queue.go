package mailbox

import (
	"container/heap"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// checkCost is what the check of one signature counts as processing time. It is a fixed figure,
// because readers run side by side: the time that one measures depends on the others.
const checkCost = 100 * time.Microsecond

// Frame is a message from a peer. It has passed all checks.
type Frame struct {
	From    idspace.ID
	Message wire.Message
	Size    int
	Flow    *Flow
	Started bool // the machine has done a part of its work
}

// FairQueue has the frames that wait for the loop, in two queues for each peer. The next frame comes
// from the queue that has used the least processing time lately. So a peer with expensive messages
// delays another one by the message at which the loop works, and by none that waits
// (start-time fair queueing, Goyal, Vin and Cheng 1996).
//
// One of the two is for requests, replies and signs of life. These take little time, and somebody
// waits for them. So they do not wait for ten thousand pointers that the same peer passes on for
// somebody else.
//
// A peer with a full queue is read no further. Its own writes block then, and nothing is lost.
type FairQueue struct {
	maxFrames int        // of all peers together
	ready     job.Signal // holds a token while frames may wait

	mu      sync.Mutex
	frames  int // that wait, of all peers
	waiting flowHeap
	// used is the processing time of the peer that was served last. A peer that has been quiet
	// begins there: it neither pays for long ago, nor has it saved anything.
	used time.Duration
}

// Flow is one peer's share of the loop, for one of its two queues.
type Flow struct {
	maxFrames, maxBytes int
	freed               job.Signal  // holds a token when a frame is done
	refused             atomic.Bool // its frames are dropped: the peer is not admitted any more

	// inbox.mu guards these.
	queue         []Frame // those before next are done
	next          int
	frames, bytes int           // that wait, or that the loop works at
	used          time.Duration // processing time so far, on the scale of inbox.used
	slot          int           // its index in inbox.waiting
}

// NewFairQueue returns an empty queue with capacity for the given number of frames.
func NewFairQueue(frames int) *FairQueue {
	return &FairQueue{maxFrames: frames, ready: job.NewSignal()}
}

// NewFlow returns a flow that may hold the given number of frames and bytes.
func NewFlow(frames, bytes int) *Flow {
	return &Flow{maxFrames: frames, maxBytes: bytes, freed: job.NewSignal()}
}

// Put adds a frame when there is room for it in the queue of its peer. checks is how many
// signatures were checked for the peer since its last frame. put returns false if ctx ends first.
func (b *FairQueue) Put(ctx context.Context, a Frame, checks int) bool {
	for !b.tryPut(a, checks) {
		select {
		case <-a.Flow.freed:
		case <-ctx.Done():
			return false
		}
	}
	b.ready.Notify()
	return true
}

// tryPut adds a frame if there is room. A single frame of a peer always has room, whatever its size
// and whatever others have sent. So a peer only ever waits for its own frames.
func (b *FairQueue) tryPut(a Frame, checks int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	s := a.Flow
	if s.frames > 0 && (s.frames >= s.maxFrames || s.bytes+a.Size > s.maxBytes || b.frames >= b.maxFrames) {
		return false
	}
	s.frames++
	s.bytes += a.Size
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

// Take removes the next frame. It returns false if none waits.
func (b *FairQueue) Take() (a Frame, ok bool) {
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
		b.ready.Notify()
	}
	return a, true
}

// Done ends the work at a frame, which took so long.
func (b *FairQueue) Done(a Frame, took time.Duration) {
	s := a.Flow
	b.mu.Lock()
	s.frames--
	s.bytes -= a.Size
	s.used += took
	if len(s.queue) > 0 {
		heap.Fix(&b.waiting, s.slot)
	}
	b.mu.Unlock()
	s.freed.Notify()
}

// Drain waits until nothing of a share waits any more. It returns false if ctx ends first.
func (b *FairQueue) Drain(ctx context.Context, s *Flow) bool {
	defer s.freed.Notify() // for others who wait for room
	for !b.Idle(s) {
		select {
		case <-s.freed:
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// Requeue puts a frame back whose work took so long and is not done. It comes before the others of its
// peer.
func (b *FairQueue) Requeue(a Frame, took time.Duration) {
	s := a.Flow
	b.mu.Lock()
	defer b.mu.Unlock()
	a.Started = true
	s.used += took
	b.frames++
	if s.unpop(a); len(s.queue) == 1 {
		heap.Push(&b.waiting, s)
	} else {
		heap.Fix(&b.waiting, s.slot)
	}
	b.ready.Notify()
}

// Len returns how many frames wait.
func (b *FairQueue) Len() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.frames
}

// Idle reports whether nothing of a peer waits.
func (b *FairQueue) Idle(s *Flow) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return s.frames == 0
}

// Ready returns a channel that receives a value when frames may be queued.
func (b *FairQueue) Ready() <-chan struct{} { return b.ready }

// SetRefused sets whether the consumer should drop the flow's frames.
func (s *Flow) SetRefused(refused bool) { s.refused.Store(refused) }

// Refused reports whether the consumer should drop the flow's frames.
func (s *Flow) Refused() bool { return s.refused.Load() }

// push adds a frame to the queue. It uses the memory of those that are done.
func (s *Flow) push(a Frame) {
	if s.next > 0 && len(s.queue) == cap(s.queue) {
		s.queue = slices.Delete(s.queue, 0, s.next)
		s.next = 0
	}
	s.queue = append(s.queue, a)
}

// pop removes the first frame from the queue, which is emptied when all are done.
func (s *Flow) pop() (a Frame) {
	a, s.queue[s.next] = s.queue[s.next], Frame{}
	if s.next++; s.next == len(s.queue) {
		s.queue, s.next = s.queue[:0], 0
	}
	return a
}

// unpop puts a frame back before all others.
func (s *Flow) unpop(a Frame) {
	if s.next == 0 {
		s.queue = slices.Insert(s.queue, 0, a)
		return
	}
	s.next--
	s.queue[s.next] = a
}

// flowHeap has the peers whose frames wait, ordered by the processing time that they have used.
// It is a heap.
type flowHeap []*Flow

func (q flowHeap) Len() int           { return len(q) }
func (q flowHeap) Less(i, j int) bool { return q[i].used < q[j].used }

func (q flowHeap) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].slot, q[j].slot = i, j
}

func (q *flowHeap) Push(s any) {
	s.(*Flow).slot = len(*q)
	*q = append(*q, s.(*Flow))
}

func (q *flowHeap) Pop() any {
	last := len(*q) - 1
	s := (*q)[last]
	(*q)[last] = nil
	*q = (*q)[:last]
	return s
}
