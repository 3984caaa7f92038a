package publisher

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/tapestry-dolr/tapestry/internal/core/catalog"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/service/journal"
)

// applyWithdrawal withdraws the objects that need no tombstones as a batch of their own, because
// the core treats all objects of a batch alike.
func (p *Publisher) applyWithdrawal(ctx context.Context, c change, keys []pointers.Key) failures {
	c.split = true
	removable, others := p.split(keys, (*node.Node).Removable)
	if len(removable) == 0 {
		return p.apply(ctx, c, keys)
	}
	var othersFailed failures
	var applying sync.WaitGroup
	if len(others) > 0 {
		applying.Go(func() { othersFailed = p.apply(ctx, c, others) })
	}
	failed := make(failures)
	maps.Copy(failed, p.apply(ctx, p.removal(c), removable))
	applying.Wait()
	maps.Copy(failed, othersFailed)
	return failed
}

// removal returns the withdrawal c for one batch of objects that need no tombstones. An object gets
// a record of its own only if its holders may have missed the withdrawal.
func (p *Publisher) removal(c change) change {
	if p.journal == nil || c.record == nil || c.finish == nil { // c keeps no records of withdrawals.
		return c
	}
	removal := p.journal.NewRemoval()
	c.record = func(ctx context.Context, entries *journal.Entries, _ *catalog.List) error {
		return removal.Begin(ctx, entries)
	}
	c.finish = func(ctx context.Context, keys []pointers.Key, failed failures) {
		if !p.mayBePartitioned() {
			keys = slices.Collect(maps.Keys(failed))
		}
		if err := removal.End(ctx, keys); err != nil {
			logger.Warnw("cannot journal unacknowledged withdrawals", "objects", len(keys), "error", err)
		}
	}
	return c
}
