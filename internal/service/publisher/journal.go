package publisher

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/service/journal"
)

const (
	// stalePointerTTL is how long after a restart a holder may still store a pointer from the previous
	// run: the lifetime of the last lease token plus one period for the holder to notice the expiry.
	stalePointerTTL = lease.SlowRatePeriods*lease.Life + lease.Period
	// removeTimeout bounds the removal of journal records.
	removeTimeout = 5 * time.Second
)

// A journalWrite records the change that is about to be submitted to the core.
type journalWrite func(*journal.Entries, context.Context) error

// journalAndSubmit journals a change of keys in one commit, then submits the request. The records
// stay locked in between, so the journal and the core see changes to an object in the same order.
func (p *Publisher) journalAndSubmit(ctx context.Context, keys []pointers.Key, write journalWrite, request overlay.Request) (*overlay.Pending, error) {
	if p.journal == nil || write == nil {
		return p.node.Submit(ctx, request)
	}
	entries := p.journal.Lock(keys...)
	defer entries.Unlock()
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if err := write(entries, ctx); err != nil {
		return nil, overlay.DatastoreError(err)
	}
	return p.node.Submit(ctx, request)
}

// doJournaled journals and submits a change of one object, and waits for the outcome.
func (p *Publisher) doJournaled(ctx context.Context, op string, key pointers.Key, write journalWrite, request overlay.Request) error {
	ctx, cancel := overlay.WithDefaultTimeout(ctx)
	defer cancel()
	_, err := p.node.Complete(op, key.GUID, func() (*env.Outcome, error) {
		call, err := p.journalAndSubmit(ctx, []pointers.Key{key}, write, request)
		if err != nil {
			return nil, err
		}
		return call.Wait(ctx)
	})
	return err
}

// finishPublish confirms the journal records of the objects that a batch published, and rolls back
// the records of the objects that failed. An unfinished object with a nil error keeps its record,
// because the individual retry confirms it or rolls it back.
func (p *Publisher) finishPublish(keys []pointers.Key, unfinished map[pointers.Key]error) {
	if p.journal == nil {
		return
	}
	published := make([]pointers.Key, 0, len(keys))
	var failed []pointers.Key
	for _, key := range keys {
		switch err, ok := unfinished[key]; {
		case !ok:
			published = append(published, key)
		case err != nil:
			failed = append(failed, key)
		}
	}
	p.journal.Confirm(published...)
	if err := p.rollBack(failed...); err != nil {
		for _, key := range failed {
			unfinished[key] = errors.Join(unfinished[key], p.rollbackError(key, err))
		}
	}
}

// rollBack removes the unconfirmed journal records of objects whose publish failed. If the core
// still serves an object, a concurrent call may be publishing it, so its record stays unconfirmed
// for that call to confirm or roll back.
func (p *Publisher) rollBack(keys ...pointers.Key) error {
	ctx, cancel := context.WithTimeout(context.Background(), removeTimeout)
	defer cancel()
	entries := p.journal.Lock(keys...)
	defer entries.Unlock()
	_, unserved := p.SplitServed(entries.Unconfirmed())
	return entries.Only(unserved).Remove(ctx)
}

// rollbackError reports that the journal record of a failed publish could not be removed.
func (p *Publisher) rollbackError(key pointers.Key, err error) error {
	err = fmt.Errorf("%w: the object will be published after a restart", err)
	return &overlay.OpError{Op: "publish", ID: key.GUID, Err: overlay.DatastoreError(err)}
}

// unconfirmed returns the keys that are journaled but that no call has published successfully yet.
func (p *Publisher) unconfirmed(keys []pointers.Key) []pointers.Key {
	entries := p.journal.Lock(keys...)
	defer entries.Unlock()
	return entries.Unconfirmed()
}

// finishUnpublish removes the journal records of the withdrawn objects, which are keys minus
// unfinished. A record that remains only causes a harmless second withdrawal after a restart.
//
// A node that may be partitioned keeps the records: it may have acted as the objects' root itself,
// so the real roots still need the withdrawal.
func (p *Publisher) finishUnpublish(keys []pointers.Key, unfinished map[pointers.Key]error) {
	if p.journal == nil || p.mayBePartitioned() {
		return
	}
	withdrawn := slices.DeleteFunc(slices.Clone(keys), func(key pointers.Key) bool {
		_, ok := unfinished[key]
		return ok
	})
	if err := p.removeWithdrawn(withdrawn...); err != nil {
		logger.Warnw("cannot remove withdrawn objects from the journal", "objects", len(withdrawn), "error", err)
	}
}

func (p *Publisher) mayBePartitioned() (yes bool) {
	p.node.Inspect(func(core *node.Node) { yes = core.MayBeCutOff(stalePointerTTL) })
	return yes
}

// removeWithdrawn removes the journal records of keys, except for objects that have been published
// again since their withdrawal.
func (p *Publisher) removeWithdrawn(keys ...pointers.Key) error {
	ctx, cancel := context.WithTimeout(context.Background(), removeTimeout)
	defer cancel()
	entries := p.journal.Lock(keys...)
	defer entries.Unlock()
	withdrawn, err := entries.InState(ctx, journal.Withdrawn)
	if err != nil {
		return err
	}
	return entries.Only(withdrawn).Remove(ctx)
}

// IsJournaled reports whether the journal lists an object as published. It returns true if the
// record is unreadable. The Publisher must have a datastore.
func (p *Publisher) IsJournaled(ctx context.Context, key pointers.Key) bool {
	entries := p.journal.Lock(key)
	defer entries.Unlock()
	state, err := entries.State(ctx)
	return err != nil || state == journal.Published
}
