package publisher

import (
	"context"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/service/journal"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher/foreach"
)

// This file lets another service publish objects without the journal, in any application.

// KeepHeld keeps the objects published for which held returns true: a withdrawal only removes their
// records from the journal. It must be called before Start, on a Publisher with a datastore.
//
// To publish such an object, first make held return true for it, then call AwaitWithdrawals, and
// then use VolatilePublishOp.
func (p *Publisher) KeepHeld(held func(pointers.Key) bool) { p.held = held }

// ReleaseOp returns the bulk operation that withdraws objects of app that are no longer held,
// unless PublishesItself.
func (p *Publisher) ReleaseOp(app string) foreach.Operation {
	return p.unpublishUnusedOp(func(g idspace.ID) bool { return app == ProvidersApp && p.inUse(g) })
}

// PublishesItself reports whether an object is in the journal, or is provided once or for a guest.
func (p *Publisher) PublishesItself(ctx context.Context, key pointers.Key) bool {
	if p.journal == nil {
		return p.node.Serves(key)
	}
	return (key.App == ProvidersApp && p.inUse(key.GUID)) || p.isJournaled(ctx, key)
}

// withoutHeld removes the records of the locked objects that are held, and returns the others.
func (p *Publisher) withoutHeld(ctx context.Context, entries *journal.Entries, keys []pointers.Key) ([]pointers.Key, error) {
	var kept, rest []pointers.Key
	for _, key := range keys {
		if p.held(key) {
			kept = append(kept, key)
		} else {
			rest = append(rest, key)
		}
	}
	if len(kept) == 0 {
		return keys, nil
	}
	return rest, entries.Only(kept).Remove(ctx)
}
