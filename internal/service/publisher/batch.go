package publisher

import (
	"context"
	"maps"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/service/journal"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher/foreach"
)

// undoTimeout bounds the wait for the roots when an abandoned batch is withdrawn. The core keeps
// sending the withdrawal after the timeout.
const undoTimeout = time.Second

// A batchChange describes how to publish or withdraw a batch: distinct objects of one application
// under one signature.
type batchChange struct {
	op      string       // names the operation in errors
	write   journalWrite // nil for a volatile change
	request func(app string, part *batch.Part) overlay.Request
}

func publishBatchRequest(app string, part *batch.Part) overlay.Request {
	return func(c env.Call, deadline mono.Time) env.Local {
		return &env.PublishBatchRequest{Call: c, App: app, Part: part, Deadline: deadline}
	}
}

// republishBatchRequest is like publishBatchRequest, for objects that must still be served.
func republishBatchRequest(app string, part *batch.Part) overlay.Request {
	return func(c env.Call, deadline mono.Time) env.Local {
		return &env.PublishBatchRequest{Call: c, App: app, Part: part, Deadline: deadline, Existing: true}
	}
}

func unpublishBatchRequest(app string, part *batch.Part) overlay.Request {
	return func(c env.Call, deadline mono.Time) env.Local {
		return &env.UnpublishBatchRequest{Call: c, App: app, Part: part, Deadline: deadline}
	}
}

// PublishBatch journals and publishes distinct objects of one application. It returns the
// unfinished objects, as described at [foreach.Operation.Batch].
func (p *Publisher) PublishBatch(ctx context.Context, keys []pointers.Key) (unfinished map[pointers.Key]error) {
	unfinished = p.publishGroup(ctx, "publish", keys, newJournaled, func(rest []pointers.Key) map[pointers.Key]error {
		return p.changeBatch(ctx, batchChange{"publish", markPublished, publishBatchRequest}, rest)
	})
	p.finishPublish(keys, unfinished)
	return unfinished
}

// UnpublishBatch journals the withdrawal of distinct objects of one application and withdraws
// them. It returns the unfinished objects, as described at [foreach.Operation.Batch].
func (p *Publisher) UnpublishBatch(ctx context.Context, keys []pointers.Key) (unfinished map[pointers.Key]error) {
	unfinished = p.withdrawBatch(ctx, "unpublish", (*journal.Entries).MarkWithdrawn, keys)
	p.finishUnpublish(keys, unfinished)
	return unfinished
}

// VolatilePublishOp returns the bulk operation that publishes objects without journaling them.
func (p *Publisher) VolatilePublishOp(op string) foreach.Operation {
	return foreach.Operation{
		One: func(ctx context.Context, key pointers.Key) error { return p.PublishVolatile(ctx, op, key) },
		Batch: func(ctx context.Context, keys []pointers.Key) map[pointers.Key]error {
			return p.publishGroup(ctx, op, keys, newVolatile, func(rest []pointers.Key) map[pointers.Key]error {
				return p.changeBatch(ctx, batchChange{op, nil, publishBatchRequest}, rest)
			})
		},
		GivesUp: true,
		Undo:    func(ctx context.Context, keys []pointers.Key) { p.withdrawAbandoned(ctx, p.unacknowledged(keys)) },
	}
}

// VolatileUnpublishOp returns the bulk operation that withdraws objects and leaves the journal
// unchanged.
func (p *Publisher) VolatileUnpublishOp(op string) foreach.Operation {
	return foreach.Operation{
		One: func(ctx context.Context, key pointers.Key) error { return p.UnpublishVolatile(ctx, op, key) },
		Batch: func(ctx context.Context, keys []pointers.Key) map[pointers.Key]error {
			return p.withdrawBatch(ctx, op, nil, keys)
		},
	}
}

// UndoPublish withdraws objects that PublishBatch attempted and the caller then abandoned. Objects
// that an earlier call published stay published.
func (p *Publisher) UndoPublish(ctx context.Context, keys []pointers.Key) {
	abandoned := p.unacknowledged(keys)
	if p.journal != nil {
		abandoned = p.unconfirmed(abandoned)
	}
	p.withdrawAbandoned(ctx, abandoned)
	if p.journal == nil || len(abandoned) == 0 {
		return
	}
	if err := p.rollBack(abandoned...); err != nil {
		logger.Warnw("cannot remove unpublished objects from the journal", "objects", len(abandoned), "error", err)
	}
}

// withdrawAbandoned removes the pointers that a failed batch may have left at some roots. It runs
// even if ctx is canceled.
func (p *Publisher) withdrawAbandoned(ctx context.Context, keys []pointers.Key) {
	if len(keys) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoTimeout)
	defer cancel()
	p.changeBatch(ctx, batchChange{"drain", nil, unpublishBatchRequest}, keys)
}

// withdrawBatch withdraws keys, also from the members' copies of the catalog.
func (p *Publisher) withdrawBatch(ctx context.Context, op string, write journalWrite, keys []pointers.Key) map[pointers.Key]error {
	defer p.cfg.Catalogs.Flush(ctx)
	return p.changeBatch(ctx, batchChange{op, write, unpublishBatchRequest}, keys)
}

// changeBatch applies c to keys and returns the unfinished objects.
func (p *Publisher) changeBatch(ctx context.Context, c batchChange, keys []pointers.Key) map[pointers.Key]error {
	part, err := p.buildBatch(keys)
	if err != nil {
		// Two objects share a salted key and cannot be in one batch, so all are tried individually.
		return p.FailAll(keys, nil)
	}
	out, err := p.doBatch(ctx, c.op, len(keys), func(ctx context.Context) (*overlay.Pending, error) {
		return p.journalAndSubmit(ctx, keys, c.write, c.request(keys[0].App, part))
	})
	return p.unfinished(c.op, keys, out, err)
}

func (p *Publisher) buildBatch(keys []pointers.Key) (*batch.Part, error) {
	return batch.Build(idspace.Hex, GUIDs(keys), p.node.Roots)
}

// doBatch calls submit and waits for the outcome. If ctx has no deadline, the timeout depends on
// the batch size. Both results are nil if submit had nothing to submit.
func (p *Publisher) doBatch(ctx context.Context, op string, size int, submit func(context.Context) (*overlay.Pending, error)) (*env.Outcome, error) {
	ctx, cancel := overlay.WithFallbackTimeout(ctx, foreach.TimeFor(size))
	defer cancel()
	return p.node.Complete(op, idspace.ID{}, func() (*env.Outcome, error) {
		call, err := submit(ctx)
		if call == nil {
			return nil, err
		}
		return call.Wait(ctx)
	})
}

// unfinished converts the outcome of a batch to the result of [foreach.Operation.Batch].
func (p *Publisher) unfinished(op string, keys []pointers.Key, out *env.Outcome, err error) map[pointers.Key]error {
	switch {
	case out == nil: // The request was not submitted or timed out, so any object may have failed.
		return p.FailAll(keys, err)
	case out.Status == env.Limit: // Some objects may still fit if they are tried individually.
		return p.FailAll(keys, nil)
	case out.Status == env.OK || out.Status == env.TimedOut:
		app := keys[0].App
		busy := &overlay.OpError{Op: op, Err: overlay.ErrBusy}
		failed := p.FailAll(Keys(app, out.Missing), err)
		maps.Copy(failed, p.FailAll(Keys(app, out.Superseded), busy))
		return failed
	}
	return p.FailAll(keys, err)
}

// FailAll returns a result of [foreach.Operation.Batch] in which every key is unfinished because of
// err. A nil err has each object retried individually.
func (p *Publisher) FailAll(keys []pointers.Key, err error) map[pointers.Key]error {
	failed := make(map[pointers.Key]error, len(keys))
	for _, key := range keys {
		failed[key] = foreach.ErrorOf(key, err)
	}
	return failed
}
