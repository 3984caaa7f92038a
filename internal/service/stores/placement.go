package stores

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher/foreach"
)

// A placer publishes the objects that a store has, and withdraws those that none has. It looks only
// at the objects that it is given, and keeps those that have failed for another attempt.
type placer struct {
	publisher *publisher.Publisher
	holds     func(pointers.Key) bool
	wake      job.Signal

	mu      sync.Mutex
	backlog map[string][]idspace.ID // by application
	failure error                   // of the last attempt at the backlog
}

func newPlacer(p *publisher.Publisher, holds func(pointers.Key) bool) *placer {
	return &placer{publisher: p, holds: holds, wake: job.NewSignal(), backlog: map[string][]idspace.ID{}}
}

// postpone leaves objects to run.
func (p *placer) postpone(app string, guids []idspace.ID) {
	if len(guids) == 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.backlog[app] = append(p.backlog[app], guids...)
	p.wake.Notify()
}

// run works off the backlog until ctx is done.
func (p *placer) run(ctx context.Context) {
	backoff := job.Backoff{Min: time.Second, Max: time.Minute}
	for {
		select {
		case <-p.wake:
		case <-ctx.Done():
			return
		}
		p.mu.Lock()
		backlog := p.backlog
		p.backlog = map[string][]idspace.ID{}
		p.mu.Unlock()
		var err error
		for app, guids := range backlog { // unordered: applications are independent
			err = errors.Join(err, p.place(ctx, app, distinct(guids)))
		}
		p.mu.Lock()
		p.failure = err
		p.mu.Unlock()
		if err == nil {
			backoff.Reset()
		} else {
			job.Sleep(ctx, job.Jitter(backoff.Next()))
		}
	}
}

func (p *placer) lastFailure() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.failure
}

// place brings distinct objects into the state that the sets ask for, or postpones them.
func (p *placer) place(ctx context.Context, app string, guids []idspace.ID) error {
	unpublished, unused, err := p.differences(ctx, app, guids)
	if err != nil {
		p.postpone(app, guids)
		return err
	}
	_, withdrawErr := publisher.Observer{}.Run(ctx, "withdraw", app, slices.Values(unused), p.publisher.ReleaseOp(app))
	if withdrawErr != nil {
		p.postpone(app, unused)
	}
	_, publishErr := publisher.Observer{}.Run(ctx, "publish", app, slices.Values(unpublished), p.publisher.VolatilePublishOp("publish"))
	if publishErr == nil { // A concurrent call may have dropped some before they were published.
		unpublished = slices.DeleteFunc(unpublished, func(g idspace.ID) bool { return p.holds(pointers.Key{GUID: g, App: app}) })
	}
	p.postpone(app, unpublished)
	return errors.Join(withdrawErr, publishErr)
}

// differences returns the objects that a store has but that are not placed, and those that no store
// has but that are served.
func (p *placer) differences(ctx context.Context, app string, guids []idspace.ID) (unpublished, unused []idspace.ID, _ error) {
	for chunk := range slices.Chunk(guids, foreach.BatchSize) {
		var held, released []pointers.Key
		for _, key := range publisher.Keys(app, chunk) {
			if p.holds(key) {
				held = append(held, key)
			} else {
				released = append(released, key)
			}
		}
		if err := p.publisher.AwaitWithdrawals(ctx, held); err != nil {
			return nil, nil, err
		}
		served, _ := p.publisher.SplitServed(released)
		unpublished = append(unpublished, publisher.GUIDs(p.publisher.Unplaced(held))...)
		unused = append(unused, publisher.GUIDs(served)...)
	}
	return unpublished, unused, nil
}
