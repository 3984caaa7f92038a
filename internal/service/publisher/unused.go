package publisher

import (
	"context"
	"maps"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/service/journal"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher/foreach"
)

// UnpublishUnusedOp returns the bulk operation that withdraws objects unless they are still in use.
// An object is in use if the journal lists it as published, or if inUse returns true for it. The
// Publisher must have a datastore.
//
// To publish an object concurrently without the journal, first make inUse return true for it, then
// call AwaitWithdrawals, and then publish.
func (p *Publisher) UnpublishUnusedOp(inUse func(idspace.ID) bool) foreach.Operation {
	w := unusedWithdrawer{p, inUse}
	return foreach.Operation{One: w.withdraw, Batch: w.withdrawBatch}
}

// AwaitWithdrawals waits until any operation from UnpublishUnusedOp that has found one of keys
// unused has submitted its withdrawal. A later publish then reaches the core after the withdrawal.
func (p *Publisher) AwaitWithdrawals(keys []pointers.Key) { p.journal.Lock(keys...).Unlock() }

// unusedWithdrawer implements UnpublishUnusedOp.
type unusedWithdrawer struct {
	*Publisher
	inUse func(idspace.ID) bool
}

func (w unusedWithdrawer) isUsed(ctx context.Context, key pointers.Key) bool {
	return w.inUse(key.GUID) || w.IsJournaled(ctx, key)
}

func (w unusedWithdrawer) withdraw(ctx context.Context, key pointers.Key) error {
	defer w.cfg.Catalogs.Flush(ctx)
	_, err := w.node.Complete("unpublish", key.GUID, func() (*env.Outcome, error) {
		call, err := w.submit(ctx, []pointers.Key{key}, func([]pointers.Key) (overlay.Request, error) {
			return unpublishRequest(key), nil
		})
		if call == nil {
			return nil, err
		}
		return call.Wait(ctx)
	})
	if err != nil && w.isUsed(ctx, key) { // A new publish has superseded the withdrawal.
		return nil
	}
	return err
}

func (w unusedWithdrawer) withdrawBatch(ctx context.Context, keys []pointers.Key) map[pointers.Key]error {
	defer w.cfg.Catalogs.Flush(ctx)
	out, err := w.doBatch(ctx, "unpublish", len(keys), func(ctx context.Context) (*overlay.Pending, error) {
		return w.submit(ctx, keys, func(unused []pointers.Key) (overlay.Request, error) {
			part, err := w.buildBatch(unused)
			return unpublishBatchRequest(unused[0].App, part), err
		})
	})
	if out == nil && err == nil { // All objects are still in use.
		return nil
	}
	unfinished := w.unfinished("unpublish", keys, out, err)
	maps.DeleteFunc(unfinished, func(key pointers.Key, _ error) bool { return w.isUsed(ctx, key) })
	return unfinished
}

// submit submits the withdrawal of the unused objects among keys. It returns a nil call if all are
// in use. It holds the journal locks throughout, so that a publish that starts after the check
// reaches the core after the withdrawal.
func (w unusedWithdrawer) submit(ctx context.Context, keys []pointers.Key, build func(unused []pointers.Key) (overlay.Request, error)) (*overlay.Pending, error) {
	entries := w.journal.Lock(keys...)
	defer entries.Unlock()
	published, err := entries.InState(ctx, journal.Published)
	if err != nil {
		return nil, overlay.DatastoreError(err)
	}
	journaled := make(map[pointers.Key]bool, len(published))
	for _, key := range published {
		journaled[key] = true
	}
	unused := slices.DeleteFunc(slices.Clone(keys), func(key pointers.Key) bool {
		return journaled[key] || w.inUse(key.GUID)
	})
	if len(unused) == 0 {
		return nil, nil
	}
	request, err := build(unused)
	if err != nil {
		return nil, err
	}
	return w.node.Submit(ctx, request)
}
