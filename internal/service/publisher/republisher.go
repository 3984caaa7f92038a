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

// maxStartDelay bounds the random delay before the replay. The jitter spreads the load of nodes
// that were started together.
const maxStartDelay = time.Second

// A republisher replays the journal after a restart. It republishes the published objects and
// completes interrupted withdrawals, retrying failures until all have succeeded.
type republisher struct {
	group     *job.Group
	node      replayer
	ready     <-chan struct{}
	withdrawn *foreach.Pending
	few, many *foreach.Pending // objects to republish, split by whether their application has enough for a batch

	mu       sync.Mutex
	progress Progress
}

// A replayer carries out the requests of a republisher.
type replayer interface {
	// replay publishes or withdraws an object, according to state. It does nothing if the journal
	// record no longer has that state.
	replay(ctx context.Context, key pointers.Key, state journal.State) error
	// replayBatch republishes objects of one application. Its result is that of
	// [foreach.Operation.Batch].
	replayBatch(ctx context.Context, keys []pointers.Key) (left map[pointers.Key]error)
	// warn is called for the first failure, and for the first failure after each success.
	warn(error)
}

// Progress describes the state of the journal replay.
type Progress struct {
	Done        int // objects replayed
	Left        int // objects remaining, including those in flight
	InFlight    int
	MaxInFlight int
	Failures    int   // failed attempts; each is retried
	Last        error // latest error, or nil if an attempt has succeeded since
}

// newRepublisher returns a republisher for records. It begins once it is started and ready is
// closed.
func newRepublisher(n replayer, records *journal.Records, ready <-chan struct{}) *republisher {
	p := &republisher{group: job.NewGroup(), node: n, ready: ready, withdrawn: new(foreach.Pending), few: new(foreach.Pending), many: new(foreach.Pending)}
	p.progress.Left = records.Len()
	for app, ids := range records.Withdrawn { // unordered: the replay order is random anyway
		p.withdrawn.Add(app, ids)
	}
	for app, ids := range records.Published { // unordered: the replay order is random anyway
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

// Progress returns a snapshot of the progress.
func (p *republisher) Progress() Progress {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.progress
}

// Left iterates over the objects that remain to be republished, in no particular order.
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

// run replays all records. It returns when they are done, or when ctx is done and no request is in
// flight.
func (p *republisher) run(ctx context.Context) {
	select {
	case <-p.ready:
	case <-ctx.Done():
	}
	if !job.Sleep(ctx, rand.N(maxStartDelay)) {
		return
	}
	op := foreach.Operation{One: p.one, Done: p.finished, Pace: foreach.NewAdaptivePace()}
	var batches sync.WaitGroup
	defer batches.Wait()
	batches.Go(func() {
		op := op
		op.Batch = p.batch
		foreach.RunUntilDone(ctx, op, p.many)
	})
	// Withdrawals go first: until they finish, lookups may still return this node for those objects.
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
	for _, why := range left { // unordered: any error will do
		if why != nil {
			err = why
			break
		}
	}
	p.end(len(keys), err)
	return left
}

func (p *republisher) begin(objects int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.progress.InFlight += objects
	p.progress.MaxInFlight = max(p.progress.MaxInFlight, p.progress.InFlight)
}

// end records the result of an attempt. Failures caused by stopping the republisher are ignored.
func (p *republisher) end(objects int, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.progress.InFlight -= objects
	switch {
	case err == nil:
		p.progress.Last = nil
	case p.group.Context().Err() == nil:
		p.progress.Failures++
		if p.progress.Last == nil {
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
