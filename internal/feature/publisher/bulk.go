package publisher

import (
	"context"
	"fmt"
	"iter"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/feature/publisher/foreach"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// MaxFailures is the maximum number of failures that a Report lists.
const MaxFailures = 1000

// A Report is the result of a bulk call.
type Report struct {
	Done, Failed int
	Failures     []Failure
	Cost
}

// A Failure is an object that could not be published or withdrawn.
type Failure struct {
	GUID idspace.ID
	Err  error
}

// Cost is an amount of publish traffic.
type Cost struct{ Messages, Bytes uint64 }

// An Observer follows a bulk call. Its functions may be nil.
type Observer struct {
	Each     func(idspace.ID, error)                       // receives the result of each object
	Progress func(done, failed int, elapsed time.Duration) // called periodically, and at the end
	Interval time.Duration                                 // between the calls of Progress
}

// Run applies op to every object in gs. Its error summarizes the failures under the given name.
func (o Observer) Run(ctx context.Context, name, app string, gs iter.Seq[idspace.ID], op foreach.Operation) (Report, error) {
	b := newBulk(o)
	op.Pace = foreach.NewPace()
	op.Done = b.add
	stop := b.reportProgress()
	err := foreach.Run(ctx, func(yield func(pointers.Key) bool) {
		for g := range gs {
			if !yield(pointers.Key{GUID: g, App: app}) {
				return
			}
		}
	}, op)
	stop()
	if err == nil && b.Failed > 0 {
		err = fmt.Errorf("%d of %d objects failed, first error: %w", b.Failed, b.Done+b.Failed, overlay.Cause(b.Failures[0].Err))
	}
	if err != nil {
		err = &overlay.OpError{Op: name, Err: err}
	}
	return b.Report, err
}

// bulk collects and reports the results of one bulk call.
type bulk struct {
	Observer
	began time.Time

	mu sync.Mutex
	Report
}

func newBulk(o Observer) *bulk { return &bulk{Observer: o, began: time.Now()} }

// reportProgress starts periodic progress reports. stop ends them and sends a final one.
func (b *bulk) reportProgress() (stop func()) {
	if b.Progress == nil {
		return func() {}
	}
	end := make(chan struct{})
	var reporting sync.WaitGroup
	reporting.Go(func() {
		tick := time.Tick(max(b.Interval, time.Millisecond))
		for {
			select {
			case <-tick:
				b.report()
			case <-end:
				return
			}
		}
	})
	return func() {
		close(end)
		reporting.Wait()
		b.report()
	}
}

func (b *bulk) report() {
	b.mu.Lock()
	now := b.Report
	b.mu.Unlock()
	b.Progress(now.Done, now.Failed, time.Since(b.began))
}

// add records the result of one object.
func (b *bulk) add(key pointers.Key, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if err == nil {
		b.Done++
	} else {
		b.Failed++
		if len(b.Failures) < MaxFailures {
			b.Failures = append(b.Failures, Failure{GUID: key.GUID, Err: err})
		}
	}
	if b.Each != nil {
		b.Each(key.GUID, err)
	}
}
