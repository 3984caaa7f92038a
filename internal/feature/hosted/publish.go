package hosted

import (
	"context"
	"iter"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/feature/publisher"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher/foreach"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Publish publishes those of guids that are not placed, without the journal. p must know already
// that they are in use, so that no later Withdraw takes them. op names the operation in errors.
func Publish(ctx context.Context, p *publisher.Publisher, op, app string, guids iter.Seq[idspace.ID]) error {
	var waitErr error
	unplaced := func(yield func(idspace.ID) bool) {
		for chunk := range Batches(guids) {
			keys := publisher.Keys(app, chunk)
			if waitErr = p.AwaitWithdrawals(ctx, keys); waitErr != nil {
				return
			}
			if !yieldAll(publisher.GUIDs(p.Unplaced(keys)), yield) {
				return
			}
		}
	}
	// The search for a few new objects among millions has pauses, each of which would end a batch.
	inFullBatches := func(yield func(idspace.ID) bool) {
		for batch := range Batches(unplaced) {
			if !yieldAll(batch, yield) {
				return
			}
		}
	}
	_, err := publisher.Observer{}.Run(ctx, op, app, inFullBatches, p.VolatilePublishOp(op))
	if err == nil && waitErr != nil {
		return &overlay.OpError{Op: op, Err: waitErr}
	}
	return err
}

// Withdraw withdraws those of guids that neither the node itself, a guest nor a store has.
func Withdraw(ctx context.Context, p *publisher.Publisher, op, app string, guids []idspace.ID) error {
	_, err := publisher.Observer{}.Run(ctx, op, app, slices.Values(guids), p.ReleaseOp(app))
	return err
}

// Batches iterates over guids in slices of up to foreach.BatchSize. It reuses the slice.
func Batches(guids iter.Seq[idspace.ID]) iter.Seq[[]idspace.ID] {
	return func(yield func([]idspace.ID) bool) {
		var batch []idspace.ID
		for g := range guids {
			batch = append(batch, g)
			if len(batch) == foreach.BatchSize {
				if !yield(batch) {
					return
				}
				batch = batch[:0]
			}
		}
		if len(batch) > 0 {
			yield(batch)
		}
	}
}

// yieldAll yields each of guids, and reports whether the iteration should continue.
func yieldAll(guids []idspace.ID, yield func(idspace.ID) bool) bool {
	for _, g := range guids {
		if !yield(g) {
			return false
		}
	}
	return true
}
