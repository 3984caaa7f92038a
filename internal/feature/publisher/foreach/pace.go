package foreach

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/protocol/window"
)

const (
	// fixedPace is enough concurrency to hide round trips. With 32, eight servers publishing
	// concurrently over loopback built up queues that caused retransmissions, and gained no
	// throughput.
	fixedPace = 8
	// An adaptive pace starts low and grows slowly, because many nodes may have started together.
	initialPace = 4
	maxPace     = 32
)

// NewBackoff returns the backoff between attempts to publish: from a second up to a minute.
func NewBackoff() job.Backoff { return job.Backoff{Min: time.Second, Max: time.Minute} }

// A Pace limits the number of objects that are processed individually at the same time.
type Pace struct {
	adaptive bool

	mu        sync.Mutex
	changed   *sync.Cond
	open      int
	window    window.Window
	next      uint64 // sequence number of the next object to begin
	recovered uint64 // failures of lower sequence numbers have already shrunk the window
	backoff   job.Backoff
	pause     bool // begin blocks until the backoff delay has passed
}

// NewPace returns a fixed limit of 8.
func NewPace() *Pace {
	p := &Pace{window: window.New(fixedPace, fixedPace)}
	p.changed = sync.NewCond(&p.mu)
	return p
}

// NewAdaptivePace returns an AIMD limit that starts at 4 and grows by one per round trip, up to 32.
// A failure halves the limit and pauses new work for a backoff delay.
func NewAdaptivePace() *Pace {
	p := &Pace{adaptive: true, window: window.New(initialPace, maxPace), backoff: NewBackoff()}
	p.changed = sync.NewCond(&p.mu)
	p.window.EndSlowStart()
	return p
}

// begin waits for a free slot or for ctx to be done, and returns the object's sequence number.
func (p *Pace) begin(ctx context.Context) uint64 {
	defer context.AfterFunc(ctx, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.changed.Broadcast()
	})()
	p.mu.Lock()
	defer p.mu.Unlock()
	for ctx.Err() == nil && (p.pause || p.window.Available(p.open) == 0) {
		p.changed.Wait()
	}
	p.open++
	p.next++
	return p.next - 1
}

// release frees the slot taken by begin, without adapting the limit.
func (p *Pace) release() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.open--
	p.changed.Broadcast()
}

// end frees the slot of the object with the given sequence number, and adapts the limit to the
// result.
func (p *Pace) end(ctx context.Context, number uint64, err error) {
	defer p.release()
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.adaptive {
		return
	}
	switch {
	case err == nil:
		p.window.Acked(1)
		p.backoff.Reset()
	case number >= p.recovered && ctx.Err() == nil: // Concurrent failures count as one.
		p.window.Cut(0.5)
		p.recovered = p.next
		p.pause = true
		mean := p.backoff.Next()
		time.AfterFunc(mean/2+rand.N(mean), p.resume)
	}
}

func (p *Pace) resume() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pause = false
	p.changed.Broadcast()
}
