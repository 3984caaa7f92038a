package mailbox

import "context"

// maxTasks is the capacity of the task queue.
const maxTasks = 1024

// Mailbox holds the input of an event loop: frames from peers, and tasks of type T from local
// goroutines. The two have separate queues, so that neither can starve the other.
type Mailbox[T any] struct {
	Frames *FairQueue

	tasks  chan T
	closed <-chan struct{}
}

// New returns a mailbox with capacity for maxFrames frames. Closing the closed channel unblocks
// calls of Put and PutContext.
func New[T any](maxFrames int, closed <-chan struct{}) *Mailbox[T] {
	return &Mailbox[T]{Frames: NewFairQueue(maxFrames), tasks: make(chan T, maxTasks), closed: closed}
}

// Tasks returns the channel from which the event loop receives tasks.
func (m *Mailbox[T]) Tasks() <-chan T { return m.tasks }

// Put queues a task, blocking while the queue is full. It returns false if the mailbox is closed
// first.
func (m *Mailbox[T]) Put(task T) bool { return m.PutContext(context.Background(), task) }

// PutContext is like Put, but also returns false if ctx is done first.
func (m *Mailbox[T]) PutContext(ctx context.Context, task T) bool {
	select {
	case m.tasks <- task:
		return true
	case <-ctx.Done():
		return false
	case <-m.closed:
		return false
	}
}

// TryPut queues a task without blocking. It returns false if the queue is full.
func (m *Mailbox[T]) TryPut(task T) bool {
	select {
	case m.tasks <- task:
		return true
	default:
		return false
	}
}
