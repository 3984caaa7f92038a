package publisher

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync/atomic"

	"github.com/tapestry-dolr/tapestry/internal/feature/publisher/foreach"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher/journal"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/catalog"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// A changeKind says what a change asks of the core.
type changeKind uint8

const (
	kindPublish  changeKind = iota // publish the objects that are not placed yet
	kindRefresh                    // like kindPublish, but also send placed pointers again
	kindMerge                      // publish the objects that are still served as one batch
	kindWithdraw                   // withdraw the objects
)

// A change describes one way to publish or withdraw objects. Its functions are the journal's part
// in it. They may be nil, and are ignored without a journal.
type change struct {
	op     string // names the operation in errors
	kind   changeKind
	direct *directCall // nil for an order of the queue

	// choose returns those of the locked objects that need the change.
	choose func(context.Context, *journal.Entries) ([]pointers.Key, error)
	// record journals the change. run is the run that the objects form, or nil.
	record func(ctx context.Context, entries *journal.Entries, run *catalog.List) error
	// finish updates the journal after the outcome. It may modify failed.
	finish func(ctx context.Context, keys []pointers.Key, failed failures)
}

// isVolatile reports whether c bypasses the journal.
func (c change) isVolatile() bool { return c.choose == nil && c.record == nil }

// failures holds the unfinished objects of a change, as described at [foreach.Operation.Batch].
type failures = map[pointers.Key]error

// commit passes c to the core, through the journal if c uses it, and waits for the outcome. It is
// the last step of every applyFunc.
func (p *Publisher) commit(ctx context.Context, c change, keys []pointers.Key) failures {
	switch {
	case p.node.IsClosed():
		return c.fail(keys, overlay.ErrClosed)
	case p.journal == nil || c.isVolatile():
		return p.commitVolatile(ctx, c, keys)
	}
	return p.commitJournaled(ctx, c, keys)
}

func (p *Publisher) commitJournaled(ctx context.Context, c change, keys []pointers.Key) failures {
	// The journal's steps cannot be interrupted, so they may outlast the call.
	var result atomic.Pointer[failures]
	err := p.journaling.Do(ctx, overlay.StoreGrace, func() {
		keys, s := p.lockAndSubmit(ctx, c, keys)
		failed := p.await(ctx, c, s)
		result.Store(new(maps.Clone(failed)))
		if c.finish != nil {
			c.finish(context.WithoutCancel(ctx), keys, failed)
			result.Store(&failed)
		}
	})
	if failed := result.Load(); failed != nil {
		return *failed
	}
	return c.fail(keys, overlay.DatastoreError(fmt.Errorf("no response: %w", err)))
}

func (p *Publisher) commitVolatile(ctx context.Context, c change, keys []pointers.Key) failures {
	unlock, err := p.Queue.lockVolatile(ctx, keys)
	if err != nil {
		return c.fail(keys, err)
	}
	defer unlock()
	current := p.Queue.claim(c, keys, false)
	submitted := func() {
		p.Queue.claim(c, current, true)
		unlock()
	}
	keys = current
	skipsPlaced := c.kind == kindPublish || c.kind == kindRefresh
	if skipsPlaced && ctx.Err() == nil {
		_, keys = p.splitPlaced(c.kind, keys)
	}
	if len(keys) == 0 {
		submitted()
		return nil
	}
	request, _, err := p.request(c, keys)
	if err != nil {
		return failAll(keys, nil)
	}
	if len(keys) == 1 { // Do traces the request.
		out, err := p.node.DoAndNotify(ctx, c.op, keys[0].GUID, request, submitted)
		return c.unfinished(keys, out, err)
	}
	call, err := p.node.Submit(ctx, request)
	if err == nil {
		submitted()
	}
	return p.await(ctx, c, submission{keys, call, err})
}

// A submission is a request to the core for keys. If call is nil, err is the result of each key.
type submission struct {
	keys []pointers.Key
	call *overlay.Pending
	err  error
}

// lockAndSubmit journals and submits a change of the current keys: those for which no later call
// has reversed it. The records stay locked in between, so the journal and the core see the changes
// to an object in the same order.
func (p *Publisher) lockAndSubmit(ctx context.Context, c change, keys []pointers.Key) (current []pointers.Key, s submission) {
	entries := p.journal.Lock(keys...)
	defer entries.Unlock()
	if err := ctx.Err(); err != nil {
		return keys, submission{keys: keys, err: err}
	}
	current = p.Queue.claim(c, entries.Keys(), false)
	if len(current) == 0 {
		return nil, submission{}
	}
	s = p.journalAndSubmit(ctx, c, entries.Only(current))
	p.Queue.claim(c, current, s.err == nil)
	return current, s
}

func (p *Publisher) journalAndSubmit(ctx context.Context, c change, entries *journal.Entries) submission {
	keys := entries.Keys()
	detached := context.WithoutCancel(ctx)
	if c.choose != nil {
		chosen, err := c.choose(detached, entries)
		if err != nil {
			return submission{keys: keys, err: overlay.DatastoreError(err)}
		}
		keys = chosen
	}
	if c.kind == kindWithdraw {
		rest, err := p.withoutHeld(detached, entries, keys)
		if err != nil {
			return submission{keys: keys, err: overlay.DatastoreError(err)}
		}
		keys = rest
	}
	if len(keys) == 0 {
		return submission{}
	}
	request, run, err := p.request(c, keys)
	if err != nil {
		return submission{keys: keys}
	}
	if c.record != nil {
		if err := c.record(detached, entries.Only(keys), run); err != nil {
			return submission{keys: keys, err: overlay.DatastoreError(err)}
		}
	}
	call, err := p.node.Submit(ctx, request)
	if err != nil && c.kind == kindWithdraw && ctx.Err() != nil {
		// The core must not go on serving objects that the journal lists as withdrawn.
		if late, err := p.node.P2P.Submit(detached, request); err == nil {
			_, _ = late.Wait(ctx) // The core completes a withdrawal without a caller.
		}
	}
	return submission{keys, call, err}
}

// await waits for the outcome of s.
func (p *Publisher) await(ctx context.Context, c change, s submission) failures {
	out, err := p.node.Complete(c.op, idspace.ID{}, func() (*env.Outcome, error) {
		if s.call == nil {
			return nil, s.err
		}
		return s.call.Wait(ctx)
	})
	p.node.PublishQueryEvents(ctx, out, err)
	return c.unfinished(s.keys, out, err)
}

// unfinished returns the objects that a request for keys has not changed.
func (c change) unfinished(keys []pointers.Key, out *env.Outcome, err error) failures {
	switch {
	case out == nil || (len(keys) == 1 && err != nil):
		return failAll(keys, err)
	case out.Status == env.Limit && len(out.Missing) == 0: // This node's own limit refused them all.
		return failAll(keys, nil)
	case out.Status == env.Limit: // A smaller batch may still fit.
		err = nil
	case out.Status != env.OK && out.Status != env.TimedOut:
		return failAll(keys, err)
	}
	failed := failAll(Keys(keys[0].App, out.Missing), err)
	maps.Copy(failed, c.fail(Keys(keys[0].App, out.Superseded), overlay.ErrBusy))
	return failed
}

func (c change) fail(keys []pointers.Key, cause error) failures {
	return failAll(keys, &overlay.OpError{Op: c.op, Err: cause})
}

// failAll attributes err to every key. A nil err has the objects retried in smaller batches.
func failAll(keys []pointers.Key, err error) failures {
	failed := make(failures, len(keys))
	for _, key := range keys {
		failed[key] = foreach.ErrorOf(key, err)
	}
	return failed
}

// succeeded returns the keys that are not in failed. The result may share memory with keys.
func succeeded(keys []pointers.Key, failed failures) []pointers.Key {
	if len(failed) == 0 {
		return keys
	}
	return slices.DeleteFunc(slices.Clone(keys), func(key pointers.Key) bool {
		_, ok := failed[key]
		return ok
	})
}

// request returns the core's request for c, and the run that it publishes, if any. It fails if two
// objects share a salted key, and so cannot be in one batch.
func (p *Publisher) request(c change, keys []pointers.Key) (overlay.Request, *catalog.List, error) {
	app := keys[0].App
	existing := c.kind == kindMerge
	switch {
	case len(keys) == 1 && c.kind == kindWithdraw:
		return func(call env.Call, deadline mono.Time) env.Local {
			return &env.UnpublishRequest{Call: call, GUID: keys[0].GUID, App: app, Deadline: deadline}
		}, nil, nil
	case len(keys) == 1 && !existing:
		return func(call env.Call, deadline mono.Time) env.Local {
			return &env.PublishRequest{Call: call, GUID: keys[0].GUID, App: app, Deadline: deadline}
		}, nil, nil
	case len(keys) >= foreach.MinRun && c.kind != kindWithdraw:
		run, err := p.buildRun(keys)
		return func(call env.Call, deadline mono.Time) env.Local {
			return &env.PublishRunRequest{Call: call, List: run, Existing: existing, Deadline: deadline}
		}, &run, err
	}
	part, err := batch.Build(idspace.Hex, GUIDs(keys), p.node.Roots)
	return func(call env.Call, deadline mono.Time) env.Local {
		if c.kind == kindWithdraw {
			return &env.UnpublishBatchRequest{Call: call, App: app, Part: part, Deadline: deadline}
		}
		return &env.PublishBatchRequest{Call: call, App: app, Part: part, Existing: existing, Deadline: deadline}
	}, nil, err
}

func (p *Publisher) buildRun(keys []pointers.Key) (run catalog.List, err error) {
	run = catalog.List{ID: catalog.ID(rand.Uint64()), App: keys[0].App}
	run.Objects, err = batch.BuildWhole(idspace.Hex, GUIDs(keys))
	if err == nil {
		run.Roots, err = batch.Roots(idspace.Hex, run.Objects, p.node.Roots)
	}
	return run, err
}
