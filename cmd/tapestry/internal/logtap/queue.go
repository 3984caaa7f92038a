package logtap

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/health"
)

const (
	// writeTimeout is how long a writer waits for its output. While the reader keeps up, writes are
	// synchronous, so that bursts are paced and a crash loses no line.
	writeTimeout = 10 * time.Millisecond
	// maxBacklog is the number of queued bytes at which further writes are dropped.
	maxBacklog = 4 << 20
	// stallTimeout is how long the reader may be behind before that is a condition.
	stallTimeout = 3 * time.Second
)

// A Queue is a writer that its reader cannot block. It passes on or drops each write as a whole,
// and keeps their order. It is safe for concurrent use.
type Queue struct {
	name    string
	to      io.Writer
	onDrops func(lines int)

	mu      sync.Mutex
	backlog [][]byte
	size    int           // bytes in backlog
	idle    chan struct{} // closed when the backlog has been written; nil afterwards
	began   time.Time     // when idle was created
	dropped int           // lines that onDrops has not been given yet
	err     error         // of the latest write
}

// newQueue returns a queue for the stream with the given name. When the reader has caught up after
// a loss, the queue calls onDrops, which may write to it.
func newQueue(name string, to io.Writer, onDrops func(lines int)) *Queue {
	return &Queue{name: name, to: to, onDrops: onDrops}
}

// Write queues p. The error is that of the latest completed write.
func (q *Queue) Write(p []byte) (int, error) {
	idle, deadline := q.push(p)
	select {
	case <-idle:
	case <-time.After(time.Until(deadline)):
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(p), q.err
}

func (q *Queue) push(p []byte) (idle <-chan struct{}, deadline time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	// Dropping continues until the reader has caught up, so that onDrops marks the only gap.
	if q.size >= maxBacklog || q.dropped > 0 {
		q.dropped += countLines(p)
	} else {
		q.backlog = append(q.backlog, bytes.Clone(p))
		q.size += len(p)
	}
	if q.idle == nil {
		q.idle, q.began = make(chan struct{}), time.Now()
		go q.drain()
	}
	return q.idle, q.began.Add(writeTimeout)
}

func countLines(p []byte) int { return max(1, bytes.Count(p, []byte("\n"))) }

func (q *Queue) drain() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.backlog) > 0 || q.dropped > 0 {
		if len(q.backlog) == 0 {
			q.reportDrops()
			continue
		}
		next := q.backlog[0]
		q.backlog[0] = nil
		q.backlog = q.backlog[1:]
		q.size -= len(next)
		q.mu.Unlock()
		_, err := q.to.Write(next)
		q.mu.Lock()
		q.err = err
	}
	close(q.idle)
	q.idle, q.backlog = nil, nil
}

// reportDrops requires q.mu, and releases it for the call of onDrops.
func (q *Queue) reportDrops() {
	lines := q.dropped
	q.dropped = 0
	q.mu.Unlock()
	defer q.mu.Lock()
	if lines > 0 {
		q.onDrops(lines)
	}
}

// Flush waits until the backlog has been written. If ctx is done first, it drops the backlog, so
// that a final message is the next thing that a slow reader gets.
func (q *Queue) Flush(ctx context.Context) {
	q.mu.Lock()
	idle := q.idle
	q.mu.Unlock()
	if idle == nil {
		return
	}
	select {
	case <-idle:
		return
	case <-ctx.Done():
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, p := range q.backlog {
		q.dropped += countLines(p)
	}
	q.backlog, q.size = nil, 0
	q.reportDrops()
}

// Conditions reports a reader that is behind.
func (q *Queue) Conditions() []health.Condition {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.idle == nil || (q.dropped == 0 && time.Since(q.began) < stallTimeout) {
		return nil
	}
	c := health.Condition{
		Kind: "log_stalled", Subject: q.name, Severity: health.Warning, Since: q.began,
		Text: fmt.Sprintf("the log reader of %s is stalled or slow: %d lines dropped", q.name, q.dropped),
		Fix:  "resume the terminal, or check the program that collects the daemon's output",
	}
	if q.dropped > 0 {
		c.Severity = health.Error
	}
	return []health.Condition{c}
}
