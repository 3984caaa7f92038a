package publisher

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/feature/publisher/foreach"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher/journal"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/catalog"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

const (
	// stalePointerTTL is how long after a restart a holder may still store an earlier pointer.
	stalePointerTTL = lease.MaxPointerTTL
	// undoTimeout bounds the wait for the roots when an abandoned batch is withdrawn. The core keeps
	// sending the withdrawal after the timeout.
	undoTimeout = time.Second
)

// publication journals objects and publishes those that are not placed yet. It rolls back the new
// records of those that fail.
func (p *Publisher) publication() change { return p.journaled(kindPublish, permanent) }

// refresh is like publication, but also sends placed pointers again.
func (p *Publisher) refresh() change { return p.journaled(kindRefresh, permanent) }

// journaled returns a change that journals objects and publishes them.
func (p *Publisher) journaled(kind changeKind, keep retention) change {
	c := change{op: "publish", kind: kind}
	c.choose = func(ctx context.Context, entries *journal.Entries) ([]pointers.Key, error) {
		if err := p.recordLifetime(ctx, keep, entries); err != nil {
			return nil, err
		}
		placed, rest := p.splitPlaced(kind, entries.Keys())
		if len(placed) == 0 {
			return rest, nil
		}
		unrecorded, err := entries.Only(placed).NotPublished(ctx)
		return append(rest, unrecorded...), err
	}
	c.record = recordPublished
	c.finish = p.finishPublication
	return c
}

func recordPublished(ctx context.Context, entries *journal.Entries, run *catalog.List) error {
	if run != nil {
		return entries.MarkPublishedAs(ctx, *run)
	}
	return entries.MarkPublished(ctx)
}

func (p *Publisher) finishPublication(ctx context.Context, keys []pointers.Key, failed failures) {
	p.journal.Confirm(succeeded(keys, failed)...)
	err := p.rollBack(ctx, slices.Collect(maps.Keys(failed)))
	if err == nil {
		return
	}
	err = overlay.DatastoreError(fmt.Errorf("%w: the object will be published after a restart", err))
	for key, cause := range failed { // unordered: each gets the same error
		failed[key] = errors.Join(cause, &overlay.OpError{Op: "publish", ID: key.GUID, Err: err})
	}
}

// rollBack removes the unconfirmed journal records of objects whose publish failed. If the core
// still serves an object, a concurrent call may be publishing it, so its record stays unconfirmed
// for that call to confirm or roll back.
func (p *Publisher) rollBack(ctx context.Context, keys []pointers.Key) error {
	if len(keys) == 0 {
		return nil
	}
	entries := p.journal.Lock(keys...)
	defer entries.Unlock()
	_, unserved := p.SplitServed(entries.Unconfirmed())
	return entries.Only(unserved).Remove(ctx)
}

// publishOp returns the bulk operation for a change that publishes. If it is aborted, it withdraws
// the objects that only some roots have stored, unless an earlier call has published them.
func (p *Publisher) publishOp(apply applyFunc, c change) foreach.Operation {
	undo := change{op: "unpublish", kind: kindWithdraw}
	if c.record != nil {
		undo.choose = func(_ context.Context, entries *journal.Entries) ([]pointers.Key, error) {
			return entries.Unconfirmed(), nil
		}
		undo.finish = func(ctx context.Context, keys []pointers.Key, _ failures) {
			if err := p.rollBack(ctx, keys); err != nil {
				logger.Warnw("cannot remove unpublished objects from the journal", "objects", len(keys), "error", err)
			}
		}
	}
	op := operation(apply, c)
	op.GivesUp = true
	op.Undo = func(ctx context.Context, keys []pointers.Key) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoTimeout)
		defer cancel()
		if served, _ := p.SplitServed(p.Unplaced(keys)); len(served) > 0 {
			p.withdraw(ctx, undo, served)
		}
	}
	return op
}

// withdrawal journals the withdrawal of objects and withdraws them. It removes their records once
// the roots have acknowledged. A node that may be partitioned keeps the records: it may have acted
// as the objects' root itself, so the real roots still need the withdrawal.
func (p *Publisher) withdrawal() change {
	return change{
		op: "unpublish", kind: kindWithdraw,
		record: func(ctx context.Context, entries *journal.Entries, _ *catalog.List) error {
			return entries.MarkWithdrawn(ctx)
		},
		finish: func(ctx context.Context, keys []pointers.Key, failed failures) {
			if !p.mayBePartitioned() {
				p.removeWithdrawn(ctx, succeeded(keys, failed))
			}
		},
	}
}

// saveOrders makes the queue's current orders durable. It is free if none has changed.
func (p *Publisher) saveOrders(ctx context.Context) error {
	if stored := p.Queue.stored; stored != nil && !stored.IsSaved() {
		return overlay.DatastoreError(p.withJournal(ctx, stored.Save))
	}
	return nil
}

func (p *Publisher) mayBePartitioned() bool { return p.node.P2P.MayBeCutOff(stalePointerTTL) }

// removeWithdrawn removes the records of keys, unless they have been published again. A record that
// remains only causes a harmless second withdrawal after a restart.
func (p *Publisher) removeWithdrawn(ctx context.Context, keys []pointers.Key) {
	entries := p.journal.Lock(keys...)
	defer entries.Unlock()
	withdrawn, err := entries.InState(ctx, journal.Withdrawn)
	if len(withdrawn) > 0 {
		err = entries.Only(withdrawn).Remove(ctx)
	}
	if err != nil {
		logger.Warnw("cannot remove withdrawn objects from the journal", "objects", len(keys), "error", err)
	}
}

// replayedPublication publishes objects from before a restart. It reads their records again, so
// that calls made since then take precedence.
func (p *Publisher) replayedPublication() change {
	return change{
		op: "publish", kind: kindRefresh,
		choose: func(ctx context.Context, entries *journal.Entries) ([]pointers.Key, error) {
			published, err := entries.InState(ctx, journal.Published)
			return p.Unplaced(published), err
		},
		record: recordRegrouped,
	}
}

// recordRegrouped journals that published objects now form a run. If that fails, their own records
// remain valid, so a full disk does not keep them from being published.
func recordRegrouped(ctx context.Context, entries *journal.Entries, run *catalog.List) error {
	if run == nil {
		return nil
	}
	if err := entries.Regroup(ctx, *run); err != nil {
		logger.Infow("cannot journal republished objects as a segment", "error", err)
	}
	return nil
}

// replayedWithdrawal completes withdrawals from before a restart, until the pointers have expired.
func (p *Publisher) replayedWithdrawal() change {
	return change{
		op: "unpublish", kind: kindWithdraw,
		choose: func(ctx context.Context, entries *journal.Entries) ([]pointers.Key, error) {
			return entries.InState(ctx, journal.Withdrawn)
		},
		finish: func(ctx context.Context, keys []pointers.Key, failed failures) {
			if time.Since(p.opened) > stalePointerTTL {
				clear(failed)
			}
			p.removeWithdrawn(ctx, succeeded(keys, failed))
		},
	}
}

// ReleaseOp returns the bulk operation that withdraws objects of app that are no longer held,
// unless PublishesItself. The Publisher must have a datastore.
//
// To publish an object concurrently without the journal, first make the function of KeepHeld or
// KeepWhile return true for it, then call AwaitWithdrawals, and then publish.
func (p *Publisher) ReleaseOp(app string) foreach.Operation {
	inUse := func(key pointers.Key) bool { return app == ProvidersApp && p.inUse(key.GUID) }
	return operation(p.withdraw, change{
		op: "unpublish", kind: kindWithdraw,
		choose: func(ctx context.Context, entries *journal.Entries) ([]pointers.Key, error) {
			keys, err := entries.InState(ctx, journal.None, journal.Withdrawn)
			return slices.DeleteFunc(keys, inUse), err
		},
		finish: func(ctx context.Context, _ []pointers.Key, failed failures) {
			// A new publish may have superseded the withdrawal.
			maps.DeleteFunc(failed, func(key pointers.Key, _ error) bool { return inUse(key) || p.isJournaled(ctx, key) })
		},
	})
}

// AwaitWithdrawals waits until any operation from ReleaseOp that has found one of keys
// unused has submitted its withdrawal. A later publish then reaches the core after the withdrawal.
func (p *Publisher) AwaitWithdrawals(ctx context.Context, keys []pointers.Key) error {
	return p.journaling.Do(ctx, overlay.StoreGrace, func() { p.journal.Lock(keys...).Unlock() })
}

// isJournaled reports whether the journal lists an object as published, or cannot be read.
func (p *Publisher) isJournaled(ctx context.Context, key pointers.Key) bool {
	state, err := p.journal.State(ctx, key)
	return err != nil || state == journal.Published
}
