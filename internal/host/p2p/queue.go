package p2p

import (
	"slices"
	"sync"

	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// queue holds the frames that wait to be sent to one peer. The loop fills it and a writer
// empties it.
//
// From half full on, in frames or in bytes, messages that only maintain tables are dropped. When
// it is full, all new messages are (docs/protocol.md §3.3). Quick frames (isQuick) do not wait for
// the others: to send ten thousand pointers takes several round trips.
type queue struct {
	maxFrames, maxBytes int
	wake                job.Signal // holds one token while there may be something to write

	mu            sync.Mutex
	quick, others []batch
	frames, bytes int
}

// batch has frames for one peer that are written at once.
type batch struct {
	data   []byte
	frames int
}

// largeBatch is the size from which on a batch gets no more frames. Quick frames wait until the
// present batch is written.
const largeBatch = 16 << 10

func newQueue(frames, bytes int) *queue {
	return &queue{maxFrames: frames, maxBytes: bytes, wake: job.NewSignal()}
}

// refuses returns why there is no room for one more message, or "". If several peers share the room
// for bytes, shares is their number.
func (q *queue) refuses(kind wire.Kind, shares int) string {
	frames, bytes := q.load()
	switch bytes *= shares; {
	case frames >= q.maxFrames || bytes >= q.maxBytes:
		return queueFull
	case kind.Maintenance() && (2*frames >= q.maxFrames || 2*bytes >= q.maxBytes):
		return queueHalfFull
	}
	return ""
}

// add adds a frame, and returns its size. The writer does not wake up for it.
func (q *queue) add(m wire.Message) (size int, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	lane := &q.others
	if isQuick(m.Kind()) {
		lane = &q.quick
	}
	last := len(*lane) - 1
	if last < 0 || len((*lane)[last].data) >= largeBatch {
		*lane = append(*lane, batch{data: newBuffer()})
		last++
	}
	b := &(*lane)[last]
	data, err := wire.AppendFrame(b.data, m)
	if err != nil {
		return 0, err
	}
	size = len(data) - len(b.data)
	b.data = data
	b.frames++
	q.frames++
	q.bytes += size
	return size, nil
}

// next removes and returns what is to be written next: all quick frames, and one batch of others.
func (q *queue) next() (batches []batch) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if batches, q.quick = q.quick, nil; len(q.others) > 0 {
		batches, q.others = append(batches, q.others[0]), slices.Delete(q.others, 0, 1)
	}
	for _, b := range batches {
		q.frames -= b.frames
		q.bytes -= len(b.data)
	}
	return batches
}

// moveTo moves all frames to a queue that is empty.
func (q *queue) moveTo(o *queue) {
	q.mu.Lock()
	quick, others, frames, bytes := q.quick, q.others, q.frames, q.bytes
	q.quick, q.others, q.frames, q.bytes = nil, nil, 0, 0
	q.mu.Unlock()
	o.mu.Lock()
	o.quick, o.others, o.frames, o.bytes = quick, others, frames, bytes
	o.mu.Unlock()
	o.wake.Notify()
}

// load returns how many frames and bytes wait.
func (q *queue) load() (frames, bytes int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.frames, q.bytes
}

// buffers are reused for the bytes of batches.
var buffers = sync.Pool{New: func() any { return new([]byte) }}

// maxReusedBuffer is the largest buffer that is kept for reuse, in bytes.
const maxReusedBuffer = 64 << 10

func newBuffer() []byte { return (*buffers.Get().(*[]byte))[:0] }

func freeBuffer(b []byte) {
	if cap(b) <= maxReusedBuffer {
		buffers.Put(&b)
	}
}
