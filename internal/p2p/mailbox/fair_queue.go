package mailbox

import (
	"container/heap"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// checkCost is the processing time charged for one signature check. It is a constant rather than a
// measurement, because readers verify concurrently and would distort each other's timings.
const checkCost = 100 * time.Microsecond

// Frame is a decoded and verified message from a peer.
type Frame struct {
	From    idspace.ID
	Message wire.Message
	Size    int
	Flow    *Flow
	Started bool // the state machine has processed part of the message
}

// FairQueue holds the frames that wait for the event loop, in one FIFO queue per Flow. The next
// frame comes from the flow that has recently used the least processing time (start-time fair
// queueing; Goyal, Vin and Cheng 1996). A peer with expensive messages therefore delays other peers
// by at most the message in progress, never by its backlog.
//
// Put blocks while a flow is full. The reader then stops reading the peer's stream, so the peer's
// writes block and no frame is lost.
type FairQueue struct {
	maxFrames int        // limit for all flows together
	ready     job.Signal // notified while frames may be queued

	mu      sync.Mutex
	frames  int // queued frames of all flows
	waiting flowHeap
	// used is the virtual time: the processing time of the flow that was served last. A flow that was
	// idle resumes from this value, so it neither pays for old work nor accumulates credit.
	used time.Duration
}

// A Flow is one FIFO queue of frames from one peer, with its own limits and its own account of
// processing time.
type Flow struct {
	maxFrames, maxBytes int
	freed               job.Signal  // notified when a frame has been processed
	refused             atomic.Bool // the peer is no longer admitted; drop its frames

	// The following fields are guarded by FairQueue.mu.
	queue         []Frame // queue[next:] are the waiting frames
	next          int
	frames, bytes int           // waiting or being processed
	used          time.Duration // processing time so far, on the scale of FairQueue.used
	slot          int           // index in FairQueue.waiting
}

// NewFairQueue returns an empty queue with capacity for the given number of frames.
func NewFairQueue(frames int) *FairQueue {
	return &FairQueue{maxFrames: frames, ready: job.NewSignal()}
}

// NewFlow returns a flow that may hold the given number of frames and bytes.
func NewFlow(frames, bytes int) *Flow {
	return &Flow{maxFrames: frames, maxBytes: bytes, freed: job.NewSignal()}
}

// Put adds a frame to its flow, blocking while the flow is full. checks is the number of signatures
// verified for the peer since its previous frame; their cost is charged to the flow. Put returns
// false if ctx is done first.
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

// tryPut adds a frame unless a limit is reached. An empty flow always accepts one frame of any
// size, even if the FairQueue is full, so that a peer is only ever blocked by its own frames.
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
	s.push(a)
	if len(s.queue) == 1 {
		s.used = max(s.used, b.used)
		heap.Push(&b.waiting, s)
	}
	if checks > 0 {
		s.used += time.Duration(checks) * checkCost
		heap.Fix(&b.waiting, s.slot)
	}
	return true
}

// Take removes the next frame. It returns false if no frame is queued. The caller must pass the
// frame to Done or Requeue.
func (b *FairQueue) Take() (a Frame, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.waiting) == 0 {
		return a, false
	}
	s := b.waiting[0]
	a = s.pop()
	if len(s.queue) == 0 {
		heap.Pop(&b.waiting)
	}
	b.frames--
	b.used = s.used
	if len(b.waiting) > 0 {
		b.ready.Notify()
	}
	return a, true
}

// Done releases the capacity of a processed frame and charges took to its flow.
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

// Drain blocks until all frames of a flow have been processed. It returns false if ctx is done
// first.
func (b *FairQueue) Drain(ctx context.Context, s *Flow) bool {
	defer s.freed.Notify() // Pass the wake-up on to a Put that may be blocked.
	for !b.Idle(s) {
		select {
		case <-s.freed:
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// Requeue puts a partly processed frame back at the head of its flow and charges took to the flow.
func (b *FairQueue) Requeue(a Frame, took time.Duration) {
	s := a.Flow
	b.mu.Lock()
	defer b.mu.Unlock()
	a.Started = true
	s.used += took
	b.frames++
	s.pushFront(a)
	if len(s.queue) == 1 {
		heap.Push(&b.waiting, s)
	} else {
		heap.Fix(&b.waiting, s.slot)
	}
	b.ready.Notify()
}

// Len returns the number of queued frames.
func (b *FairQueue) Len() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.frames
}

// Idle reports whether a flow has no frame that is queued or being processed.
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

// push appends a frame. It reuses the space of popped frames before it grows the slice.
func (s *Flow) push(a Frame) {
	if s.next > 0 && len(s.queue) == cap(s.queue) {
		s.queue = slices.Delete(s.queue, 0, s.next)
		s.next = 0
	}
	s.queue = append(s.queue, a)
}

// pop removes the first frame. The flow must not be empty.
func (s *Flow) pop() (a Frame) {
	a, s.queue[s.next] = s.queue[s.next], Frame{}
	s.next++
	if s.next == len(s.queue) {
		s.queue, s.next = s.queue[:0], 0
	}
	return a
}

// pushFront inserts a frame at the head of the flow.
func (s *Flow) pushFront(a Frame) {
	if s.next == 0 {
		s.queue = slices.Insert(s.queue, 0, a)
		return
	}
	s.next--
	s.queue[s.next] = a
}

// flowHeap is a min-heap of the non-empty flows, ordered by processing time used.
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
