package stores

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/feature/hosted"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher/foreach"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// A placer publishes the objects that a store has, and withdraws those that none has. It looks only
// at the objects that it is given, and keeps those that have failed for another attempt.
type placer struct {
	publisher *publisher.Publisher
	holds     func(pointers.Key) bool
	wake      job.Signal

	mu      sync.Mutex
	backlog map[string][]idspace.ID // by application
	current *pass                   // the one that is running, or nil
	next    *pass                   // the one that will take the backlog
	failure error                   // of the last pass
}

// A pass is one attempt at the backlog.
type pass struct {
	objects map[string][]idspace.ID // by application
	done    chan struct{}
	errs    map[string]error // by application; valid after done
}

func newPass() *pass { return &pass{done: make(chan struct{}), errs: map[string]error{}} }

func newPlacer(p *publisher.Publisher, holds func(pointers.Key) bool) *placer {
	return &placer{publisher: p, holds: holds, wake: job.NewSignal(), backlog: map[string][]idspace.ID{}, next: newPass()}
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

// run works off the backlog until ctx is done. It calls passed after each attempt.
func (p *placer) run(ctx context.Context, passed func()) {
	backoff := job.Backoff{Min: time.Second, Max: time.Minute}
	for {
		select {
		case <-p.wake:
		case <-ctx.Done():
			return
		}
		err := p.runPass(ctx)
		passed()
		if err == nil {
			backoff.Reset()
		} else {
			job.Sleep(ctx, job.Jitter(backoff.Next()))
		}
	}
}

func (p *placer) runPass(ctx context.Context) (err error) {
	p.mu.Lock()
	current := p.next
	current.objects = p.backlog
	p.current, p.next, p.backlog = current, newPass(), map[string][]idspace.ID{}
	p.mu.Unlock()
	for app, guids := range current.objects { // unordered: applications are independent
		current.errs[app] = p.place(ctx, app, distinct(guids))
		err = errors.Join(err, current.errs[app])
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.current, p.failure = nil, err
	close(current.done)
	return err
}

// lastPassFor returns the last pass that has objects of app left, or nil. The caller must hold
// p.mu.
func (p *placer) lastPassFor(app string) *pass {
	switch {
	case len(p.backlog[app]) > 0:
		return p.next
	case p.current != nil && len(p.current.objects[app]) > 0:
		return p.current
	}
	return nil
}

// isIdle reports whether no objects of app are postponed.
func (p *placer) isIdle(app string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.lastPassFor(app) == nil
}

// await waits for the objects of app that have been postponed. It does not wait for a retry.
func (p *placer) await(ctx context.Context, app string) error {
	p.mu.Lock()
	last, failure := p.lastPassFor(app), p.failure
	p.mu.Unlock()
	switch {
	case last == nil:
		return nil
	case failure != nil:
		return failure
	}
	select {
	case <-last.done:
		return last.errs[app]
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (p *placer) lastFailure() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.failure
}

// place brings distinct objects into the state that the sets ask for, or postpones them.
func (p *placer) place(ctx context.Context, app string, guids []idspace.ID) error {
	held, unused := p.split(app, guids)
	withdrawErr := hosted.Withdraw(ctx, p.publisher, "withdraw", app, unused)
	if withdrawErr != nil {
		p.postpone(app, unused)
	}
	publishErr := hosted.Publish(ctx, p.publisher, "publish", app, slices.Values(held))
	if publishErr == nil { // A concurrent call may have dropped some before they were published.
		held = slices.DeleteFunc(held, func(g idspace.ID) bool { return p.holds(pointers.Key{GUID: g, App: app}) })
	}
	p.postpone(app, held)
	return errors.Join(withdrawErr, publishErr)
}

// split returns the objects that a store has, and those that no store has but that are served.
func (p *placer) split(app string, guids []idspace.ID) (held, unused []idspace.ID) {
	for chunk := range slices.Chunk(guids, foreach.BatchSize) {
		var released []pointers.Key
		for _, key := range publisher.Keys(app, chunk) {
			if p.holds(key) {
				held = append(held, key.GUID)
			} else {
				released = append(released, key)
			}
		}
		served, _ := p.publisher.SplitServed(released)
		unused = append(unused, publisher.GUIDs(served)...)
	}
	return held, unused
}
