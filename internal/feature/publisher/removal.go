package publisher

import (
	"context"
	"maps"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/feature/publisher/journal"
	"github.com/tapestry-dolr/tapestry/protocol/catalog"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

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
		if _, err := removal.End(ctx, keys); err != nil {
			logger.Warnw("cannot journal unacknowledged withdrawals", "objects", len(keys), "error", err)
		}
	}
	return c
}
