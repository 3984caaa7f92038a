package publisher

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/core/catalog"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/service/journal"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher/foreach"
)

// A change describes one way to publish or withdraw objects. Its functions are the journal's part
// in it. They may be nil, and are ignored without a journal.
type change struct {
	op       string // names the operation in errors
	withdraw bool
	existing bool // publish only objects that are still served
	lazy     bool // do not refresh the pointers of objects that are placed
	expiring bool // publish for Config.ProvideTTL, if that is set
	direct   bool // an application's call, which overrides the orders in the queue
	split    bool // see applyWithdrawal

	// choose returns those of the locked objects that need the change.
	choose func(context.Context, *journal.Entries) ([]pointers.Key, error)
	// record journals the change. run is the run that the objects form, or nil.
	record func(ctx context.Context, entries *journal.Entries, run *catalog.List) error
	// finish updates the journal after the outcome. It may modify failed.
	finish func(ctx context.Context, keys []pointers.Key, failed failures)
}

// failures holds the unfinished objects of a change, as described at [foreach.Operation.Batch].
type failures = map[pointers.Key]error

// operation returns the bulk operation that applies c.
func (p *Publisher) operation(c change) foreach.Operation {
	return foreach.Operation{
		One:   func(ctx context.Context, key pointers.Key) error { return p.applyOne(ctx, c, key) },
		Batch: func(ctx context.Context, keys []pointers.Key) failures { return p.apply(ctx, c, keys) },
	}
}

func (p *Publisher) applyOne(ctx context.Context, c change, key pointers.Key) error {
	ctx, cancel := overlay.WithDefaultTimeout(ctx)
	defer cancel()
	return p.apply(ctx, c, []pointers.Key{key})[key]
}

// apply applies c to distinct objects of one application, under one signature. It may still read
// keys after it has returned.
func (p *Publisher) apply(ctx context.Context, c change, keys []pointers.Key) failures {
	ctx, cancel := overlay.WithFallbackTimeout(ctx, foreach.TimeFor(len(keys)))
	defer cancel()
	if !c.withdraw { // The core accepts a withdrawal at any time.
		if err := p.node.P2P.Recovery.AwaitRole(ctx); err != nil {
			return c.fail(keys, fmt.Errorf("%w: changing between member and client: %w", overlay.ErrNotJoined, err))
		}
	}
	if !c.withdraw && !c.direct && !c.existing && p.restored > 0 {
		p.awaitRestore(ctx, keys)
	}
	switch {
	case p.node.IsClosed():
		return c.fail(keys, overlay.ErrClosed)
	case c.direct:
		return p.applyDirect(ctx, c, keys)
	case c.withdraw && !c.split && len(keys) > 1:
		return p.applyWithdrawal(ctx, c, keys)
	case p.journal == nil || (c.choose == nil && c.record == nil):
		return p.applyVolatile(ctx, c, keys)
	}
	// The journal's steps cannot be interrupted, so they may outlast the call.
	var result atomic.Pointer[failures]
	err := p.journaling.Do(ctx, overlay.StoreGrace, func() {
		failed := p.await(ctx, c, p.journalAndSubmit(ctx, c, keys))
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

// restorePollInterval is how often awaitRestore asks the core.
const restorePollInterval = 100 * time.Millisecond

// awaitRestore waits, for half of ctx's time, until the runs from before a restart that have any of
// keys are placed. Applications often publish everything at each start, which then sends nothing.
func (p *Publisher) awaitRestore(ctx context.Context, keys []pointers.Key) {
	ctx, cancel := p.node.WithTimeFraction(ctx, 0.5)
	defer cancel()
	for p.node.AdmitJoined(ctx) == nil {
		restoring := false
		p.node.P2P.Inspect(func(core *node.Node) { restoring = core.Restores(keys) })
		if !restoring || !job.Sleep(ctx, restorePollInterval) {
			return
		}
	}
}

func (p *Publisher) applyVolatile(ctx context.Context, c change, keys []pointers.Key) failures {
	if !c.withdraw && !c.existing && ctx.Err() == nil {
		_, keys = p.splitPlaced(c, keys)
	}
	if len(keys) == 0 {
		return nil
	}
	request, _, err := p.request(c, keys)
	if err != nil {
		return failAll(keys, nil)
	}
	if len(keys) == 1 { // Do traces the request.
		out, err := p.node.Do(ctx, c.op, keys[0].GUID, request)
		return c.unfinished(keys, out, err)
	}
	call, err := p.node.Submit(ctx, request)
	return p.await(ctx, c, submission{keys, call, err})
}

// A submission is a request to the core for keys. If call is nil, err is the result of each key.
type submission struct {
	keys []pointers.Key
	call *overlay.Pending
	err  error
}

// journalAndSubmit journals a change and submits it. The records stay locked in between, so the
// journal and the core see the changes to an object in the same order.
func (p *Publisher) journalAndSubmit(ctx context.Context, c change, keys []pointers.Key) submission {
	entries := p.journal.Lock(keys...)
	defer entries.Unlock()
	if err := ctx.Err(); err != nil {
		return submission{keys: keys, err: err}
	}
	detached := context.WithoutCancel(ctx)
	if c.choose != nil {
		chosen, err := c.choose(detached, entries)
		if err != nil {
			return submission{keys: keys, err: overlay.DatastoreError(err)}
		}
		keys = chosen
	}
	if c.withdraw {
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
	if err != nil && c.withdraw && ctx.Err() != nil {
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
	switch {
	case len(keys) == 1 && c.withdraw:
		return func(call env.Call, deadline mono.Time) env.Local {
			return &env.UnpublishRequest{Call: call, GUID: keys[0].GUID, App: app, Deadline: deadline}
		}, nil, nil
	case len(keys) == 1 && !c.existing:
		return PublishRequest(keys[0], false), nil, nil
	case len(keys) >= foreach.MinRun && !c.withdraw:
		run, err := p.buildRun(keys)
		return func(call env.Call, deadline mono.Time) env.Local {
			return &env.PublishRunRequest{Call: call, List: run, Existing: c.existing, Deadline: deadline}
		}, &run, err
	}
	part, err := batch.Build(idspace.Hex, GUIDs(keys), p.node.Roots)
	return func(call env.Call, deadline mono.Time) env.Local {
		if c.withdraw {
			return &env.UnpublishBatchRequest{Call: call, App: app, Part: part, Deadline: deadline}
		}
		return &env.PublishBatchRequest{Call: call, App: app, Part: part, Existing: c.existing, Deadline: deadline}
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

// PublishRequest returns the request to publish key. With explain, the outcome includes the paths
// to the roots.
func PublishRequest(key pointers.Key, explain bool) overlay.Request {
	return func(c env.Call, deadline mono.Time) env.Local {
		return &env.PublishRequest{Call: c, GUID: key.GUID, App: key.App, Deadline: deadline, Explain: explain}
	}
}
