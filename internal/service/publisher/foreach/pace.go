package foreach

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/window"
	"github.com/tapestry-dolr/tapestry/internal/job"
)

const (
	// fixedPace hides round trips. With 32, eight servers that publish at once over loopback queue
	// so long that hops are sent again, and nothing is done sooner.
	fixedPace = 8
	// An adaptive pace begins low and grows slowly: many nodes may have been started together.
	firstPace = 4
	maxPace   = 32
)

// NewBackoff returns the backoff between attempts to publish: from a second up to a minute.
func NewBackoff() job.Backoff { return job.Backoff{Min: time.Second, Max: time.Minute} }

// Pace bounds how many objects go by themselves at once.
type Pace struct {
	adaptive bool

	mu      sync.Mutex
	changed *sync.Cond
	open    int
	window  window.Window
	next    uint64 // number of the next object that begins
	blamed  uint64 // failures of objects with lower numbers have had their effect
	backoff job.Backoff
	pause   bool // nothing begins until a pause is over
}

// NewPace returns a fixed pace of 8.
func NewPace() *Pace {
	p := &Pace{window: window.New(fixedPace, fixedPace)}
	p.changed = sync.NewCond(&p.mu)
	return p
}

// NewAdaptivePace returns a pace from 4 to 32. It grows by one per round trip. After a failure it
// is halved, and nothing begins for a while.
func NewAdaptivePace() *Pace {
	p := &Pace{adaptive: true, window: window.New(firstPace, maxPace), backoff: NewBackoff()}
	p.changed = sync.NewCond(&p.mu)
	p.window.StopDoubling()
	return p
}

// begin waits until one more may begin, or ctx ends, and returns its number.
func (p *Pace) begin(ctx context.Context) uint64 {
	defer context.AfterFunc(ctx, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.changed.Broadcast()
	})()
	p.mu.Lock()
	defer p.mu.Unlock()
	for ctx.Err() == nil && (p.pause || p.window.Room(p.open) == 0) {
		p.changed.Wait()
	}
	p.open++
	p.next++
	return p.next - 1
}

// skip takes back a begin of an object that was not tried.
func (p *Pace) skip() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.open--
	p.changed.Broadcast()
}

// end adapts the pace to the result for the object with this number.
func (p *Pace) end(ctx context.Context, number uint64, err error) {
	defer p.skip()
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case !p.adaptive:
	case err == nil:
		p.window.Came(1)
		p.backoff.Reset()
	case number >= p.blamed && ctx.Err() == nil: // objects that were under way together count once
		p.window.Cut(0.5)
		p.blamed = p.next
		p.pause = true
		mean := p.backoff.Next()
		time.AfterFunc(mean/2+rand.N(mean), p.goOn)
	}
}

func (p *Pace) goOn() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pause = false
	p.changed.Broadcast()
}
