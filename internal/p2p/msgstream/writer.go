package msgstream

import (
	"runtime"
	"sync"
	"time"
)

const (
	// maxQueued is the number of unwritten bytes at which a writer takes no further frames.
	maxQueued = 512 << 10
	// silenceTimeout is how long a peer may neither read nor write before its stream is reset.
	silenceTimeout = 10 * time.Second
)

// A writer combines the frames of concurrent senders into few writes.
type writer struct {
	mu      sync.Mutex
	changed sync.Cond
	queued  []byte
	closed  bool
}

func newWriter() *writer {
	w := new(writer)
	w.changed.L = &w.mu
	return w
}

// tryPut queues the frame that encode appends, unless the writer is full or closed.
func (w *writer) tryPut(encode func([]byte) []byte) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed || len(w.queued) >= maxQueued {
		return false
	}
	w.queued = encode(w.queued)
	w.changed.Broadcast()
	return true
}

// put waits for room and queues f. It discards f if the writer is closed.
func (w *writer) put(f frame) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for !w.closed && len(w.queued) >= maxQueued {
		w.changed.Wait()
	}
	if !w.closed {
		w.queued = f.appendTo(w.queued)
		w.changed.Broadcast()
	}
}

func (w *writer) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.closed = true
	w.changed.Broadcast()
}

// run writes the queued frames until the writer is closed or a write fails. It then resets s.
func (w *writer) run(s Stream) {
	defer s.Reset()
	defer w.close()
	var batch []byte
	for {
		if batch = w.take(batch[:0]); batch == nil {
			return
		}
		s.SetWriteDeadline(time.Now().Add(silenceTimeout))
		if _, err := s.Write(batch); err != nil {
			return
		}
	}
}

// take waits for queued frames, and exchanges them for the empty buffer spare. It returns nil if
// the writer is closed.
func (w *writer) take(spare []byte) (batch []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for !w.closed && len(w.queued) == 0 {
		w.changed.Wait()
	}
	w.mu.Unlock()
	runtime.Gosched() // Let runnable senders add to the batch.
	w.mu.Lock()
	if w.closed {
		return nil
	}
	batch, w.queued = w.queued, spare
	w.changed.Broadcast()
	return batch
}
