package publisher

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

// maxDelay is the longest that a republisher waits before it begins. So nodes that were started
// together do not all begin together.
const maxDelay = time.Second

// republisher does after a restart what the journal says: it publishes again what was published,
// and withdraws what was withdrawn in the last moment. It repeats what fails until nothing is left.
type republisher struct {
	group     *job.Group
	node      replayer
	ready     <-chan struct{}
	withdrawn *foreach.Pending
	few, many *foreach.Pending // published, of applications with few objects and with many

	mu       sync.Mutex
	progress Progress
}

// replayer is what a republisher needs of its node.
type replayer interface {
	// replay publishes or withdraws an object again. It does nothing if the journal has another state
	// by now.
	replay(ctx context.Context, key pointers.Key, state journal.State) error
	// replayBatch publishes objects of one application again, as a foreach.Operation.Batch does.
	replayBatch(ctx context.Context, keys []pointers.Key) (left map[pointers.Key]error)
	// warn is told when something fails for the first time, or after a success.
	warn(error)
	// errors explains the errors of the others.
	errors() foreach.Errors
}

// Progress is how far a republisher is.
type Progress struct {
	Done        int // objects
	Left        int // objects, with those under way
	UnderWay    int
	MaxUnderWay int
	Failures    int   // tries that failed; each is repeated
	Last        error // of the last failure since something succeeded, else nil
}

// newRepublisher returns the job of a node that has found these records.
func newRepublisher(n replayer, records *journal.Records, ready <-chan struct{}) *republisher {
	p := &republisher{group: job.NewGroup(), node: n, ready: ready, withdrawn: new(foreach.Pending), few: new(foreach.Pending), many: new(foreach.Pending)}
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
	return p
}

func (p *republisher) start() {
	if p.Progress().Left > 0 {
		p.group.Go(func() { p.run(p.group.Context()) })
	}
}

func (p *republisher) stop() { p.group.Stop() }

// Progress returns how far it is.
func (p *republisher) Progress() Progress {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.progress
}

// Left lists the published objects that are still to be published again, in no particular order.
func (p *republisher) Left() iter.Seq[pointers.Key] {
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
func (p *republisher) run(ctx context.Context) {
	select {
	case <-p.ready:
	case <-ctx.Done():
	}
	if !job.Sleep(ctx, rand.N(maxDelay)) {
		return
	}
	op := foreach.Operation{One: p.one, Done: p.finished, Pace: foreach.NewAdaptivePace(), Errors: p.node.errors()}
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

func (p *republisher) one(ctx context.Context, key pointers.Key) error {
	state := journal.Published
	if p.withdrawn.Has(key) {
		state = journal.Withdrawn
	}
	p.begin(1)
	err := p.node.replay(ctx, key, state)
	p.end(1, err)
	return err
}

func (p *republisher) batch(ctx context.Context, keys []pointers.Key) map[pointers.Key]error {
	p.begin(len(keys))
	left := p.node.replayBatch(ctx, keys)
	var err error
	for _, why := range left { // unordered: any of them will do
		if err = why; err != nil {
			break
		}
	}
	p.end(len(keys), err)
	return left
}

func (p *republisher) begin(objects int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.progress.UnderWay += objects
	p.progress.MaxUnderWay = max(p.progress.MaxUnderWay, p.progress.UnderWay)
}

// end notes the result of a try. A failure counts only while the job runs.
func (p *republisher) end(objects int, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.progress.UnderWay -= objects
	switch {
	case err == nil:
		p.progress.Last = nil
	case p.group.Context().Err() == nil:
		if p.progress.Failures++; p.progress.Last == nil {
			p.node.warn(err)
		}
		p.progress.Last = err
	}
}

func (p *republisher) finished(_ pointers.Key, err error) {
	if err != nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.progress.Done++
	p.progress.Left--
}
