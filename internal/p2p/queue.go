package p2p

import (
	"slices"
	"sync"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// sendQueue holds the encoded frames that wait to be sent to one peer. The loop fills it, and the
// link's writer drains it.
//
// Once the queue is half full, in frames or in bytes, table maintenance messages are dropped. When
// it is full, all new messages are dropped (docs/protocol/README.md §3.3). Urgent frames (see
// isUrgent) overtake bulk frames, because sending ten thousand pointers takes several round trips.
type sendQueue struct {
	maxFrames, maxBytes int
	wake                job.Signal // notified when there may be frames to write

	mu            sync.Mutex
	urgent, bulk  []batch
	frames, bytes int
}

// batch is a sequence of encoded frames that are written together.
type batch struct {
	data   []byte
	frames int
}

// maxBatchSize is the size in bytes at which a batch stops growing. It bounds how long urgent
// frames wait for a bulk batch that is being written.
const maxBatchSize = 16 << 10

func newSendQueue(frames, bytes int) *sendQueue {
	return &sendQueue{maxFrames: frames, maxBytes: bytes, wake: job.NewSignal()}
}

// dropReason returns why a message of the given kind must be dropped, or "" if it fits. The byte
// capacity is divided by divisor.
func (q *sendQueue) dropReason(kind wire.Kind, divisor int) string {
	frames, bytes := q.load()
	bytes *= divisor
	switch {
	case frames >= q.maxFrames || bytes >= q.maxBytes:
		return queueFull
	case kind.Maintenance() && (2*frames >= q.maxFrames || 2*bytes >= q.maxBytes):
		return queueHalfFull
	}
	return ""
}

// add encodes and queues a frame, and returns its size in bytes. It does not wake the writer.
func (q *sendQueue) add(m wire.Message) (size int, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	lane := &q.bulk
	if isUrgent(m.Kind()) {
		lane = &q.urgent
	}
	last := len(*lane) - 1
	if last < 0 || len((*lane)[last].data) >= maxBatchSize {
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

// next removes and returns the batches to write next: all urgent ones, and one bulk batch.
func (q *sendQueue) next() (batches []batch) {
	q.mu.Lock()
	defer q.mu.Unlock()
	batches, q.urgent = q.urgent, nil
	if len(q.bulk) > 0 {
		batches, q.bulk = append(batches, q.bulk[0]), slices.Delete(q.bulk, 0, 1)
	}
	for _, b := range batches {
		q.frames -= b.frames
		q.bytes -= len(b.data)
	}
	return batches
}

// moveTo moves all frames to o, which must be empty.
func (q *sendQueue) moveTo(o *sendQueue) {
	q.mu.Lock()
	urgent, bulk, frames, bytes := q.urgent, q.bulk, q.frames, q.bytes
	q.urgent, q.bulk, q.frames, q.bytes = nil, nil, 0, 0
	q.mu.Unlock()
	o.mu.Lock()
	o.urgent, o.bulk, o.frames, o.bytes = urgent, bulk, frames, bytes
	o.mu.Unlock()
	o.wake.Notify()
}

// load returns the number of queued frames and bytes.
func (q *sendQueue) load() (frames, bytes int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.frames, q.bytes
}

// buffers is a pool of byte slices for batches.
var buffers = sync.Pool{New: func() any { return new([]byte) }}

// maxReusedBuffer is the capacity in bytes above which a buffer is not reused.
const maxReusedBuffer = 64 << 10

func newBuffer() []byte { return (*buffers.Get().(*[]byte))[:0] }

func freeBuffer(b []byte) {
	if cap(b) <= maxReusedBuffer {
		buffers.Put(&b)
	}
}
