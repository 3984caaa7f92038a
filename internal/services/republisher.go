package services

import (
	"context"
	"iter"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/service/journal"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher/foreach"
)

// maxDelay is the longest that a Republisher waits before it begins. So nodes that were started
// together do not all begin together.
const maxDelay = time.Second

// Republisher does after a restart what the journal says: it publishes again what was published,
// and withdraws what was withdrawn in the last moment. It repeats what fails until nothing is left.
type Republisher struct {
	*Job
	node      RepublisherNode
	withdrawn *foreach.Pending
	few, many *foreach.Pending // published, of applications with few objects and with many

	mu       sync.Mutex
	progress Progress
}

// RepublisherNode is what a Republisher needs of its node.
type RepublisherNode interface {
	// Repeat publishes or withdraws an object again. It does nothing if the journal has another state
	// by now.
	Repeat(ctx context.Context, key pointers.Key, state journal.State) error
	// RepeatBatch publishes objects of one application again, as a foreach.Operation.Batch does.
	RepeatBatch(ctx context.Context, keys []pointers.Key) (left map[pointers.Key]error)
	// PublishFails is told when something fails for the first time, or after a success.
	PublishFails(error)
	// Errors explains the errors of the others.
	Errors() foreach.Errors
}

// Progress is how far a Republisher is.
type Progress struct {
	Done        int // objects
	Left        int // objects, with those under way
	UnderWay    int
	MaxUnderWay int
	Failures    int   // tries that failed; each is repeated
	Last        error // of the last failure since something succeeded, else nil
}

// NewRepublisher returns the job of a node that has found these records.
func NewRepublisher(r *Runner, n RepublisherNode, records *journal.Records) *Republisher {
	p := &Republisher{Job: r.NewJob(), node: n, withdrawn: new(foreach.Pending), few: new(foreach.Pending), many: new(foreach.Pending)}
	p.progress.Left = records.Len()
	for app, ids := range records.Withdrawn { // unordered: the order of publishing is random
		p.withdrawn.Add(app, ids)
	}
	for app, ids := range records.Published { // unordered, too
		if len(ids) < foreach.MinBatch {
			p.few.Add(app, ids)
		} else {
			p.many.Add(app, ids)
		}
	}
	if p.progress.Left > 0 {
		p.AtStart(func(ctx context.Context) {
			if p.WaitReady(); job.Sleep(ctx, rand.N(maxDelay)) {
				p.run(ctx)
			}
		})
	}
	return p
}

// Progress returns how far it is.
func (p *Republisher) Progress() Progress {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.progress
}

// Left lists the published objects that are still to be published again, in no particular order.
func (p *Republisher) Left() iter.Seq[pointers.Key] {
	return func(yield func(pointers.Key) bool) {
		for _, set := range []*foreach.Pending{p.few, p.many} {
			for key := range set.All() {
				if !yield(key) {
					return
				}
			}
		}
	}
}

// run returns when nothing is left, or ctx has ended and nothing is under way.
func (p *Republisher) run(ctx context.Context) {
	op := foreach.Operation{One: p.one, Done: p.finished, Pace: foreach.NewAdaptivePace(), Errors: p.node.Errors()}
	var batches sync.WaitGroup
	defer batches.Wait()
	batches.Go(func() {
		op := op
		op.Batch = p.batch
		foreach.RunUntilDone(ctx, op, p.many)
	})
	// Withdrawals go first: until they are done, others may look for the objects here.
	foreach.RunUntilDone(ctx, op, p.withdrawn, p.few)
}

func (p *Republisher) one(ctx context.Context, key pointers.Key) error {
	state := journal.Published
	if p.withdrawn.Has(key) {
		state = journal.Withdrawn
	}
	p.begin(1)
	err := p.node.Repeat(ctx, key, state)
	p.end(1, err)
	return err
}

func (p *Republisher) batch(ctx context.Context, keys []pointers.Key) map[pointers.Key]error {
	p.begin(len(keys))
	left := p.node.RepeatBatch(ctx, keys)
	var err error
	for _, why := range left { // unordered: any of them will do
		if err = why; err != nil {
			break
		}
	}
	p.end(len(keys), err)
	return left
}

func (p *Republisher) begin(objects int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.progress.UnderWay += objects
	p.progress.MaxUnderWay = max(p.progress.MaxUnderWay, p.progress.UnderWay)
}

// end notes the result of a try. A failure counts only while the job runs.
func (p *Republisher) end(objects int, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.progress.UnderWay -= objects
	switch {
	case err == nil:
		p.progress.Last = nil
	case p.Context().Err() == nil:
		if p.progress.Failures++; p.progress.Last == nil {
			p.node.PublishFails(err)
		}
		p.progress.Last = err
	}
}

func (p *Republisher) finished(_ pointers.Key, err error) {
	if err != nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.progress.Done++
	p.progress.Left--
}
