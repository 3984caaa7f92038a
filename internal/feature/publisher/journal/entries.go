package journal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/ipfs/go-datastore"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// Entries is a locked set of records.
type Entries struct {
	journal *Journal
	keys    []pointers.Key
}

// Lock locks the records of keys, and waits for other holders if necessary. The caller must call
// Unlock.
func (j *Journal) Lock(keys ...pointers.Key) *Entries {
	e := &Entries{j, slices.Clone(keys)}
	slices.SortFunc(e.keys, byKey) // A global lock order prevents deadlocks.
	e.keys = slices.Compact(e.keys)
	j.mu.Lock()
	defer j.mu.Unlock()
	for i, key := range e.keys {
		for j.locked[key.GUID] && (i == 0 || e.keys[i-1].GUID != key.GUID) {
			j.unlocked.Wait()
		}
		j.locked[key.GUID] = true
	}
	return e
}

func byKey(a, b pointers.Key) int {
	return cmp.Or(idspace.Compare(a.GUID, b.GUID), cmp.Compare(a.App, b.App))
}

// Unlock releases the records.
func (e *Entries) Unlock() {
	e.journal.mu.Lock()
	defer e.journal.mu.Unlock()
	for _, key := range e.keys {
		delete(e.journal.locked, key.GUID)
	}
	releaseIfEmpty(&e.journal.locked)
	e.journal.unlocked.Broadcast()
}

// Only returns a view of a subset of the locked records. Call Unlock on e, not on the view.
func (e *Entries) Only(keys []pointers.Key) *Entries { return &Entries{e.journal, keys} }

// Keys returns the keys of the records. The caller must not modify the slice.
func (e *Entries) Keys() []pointers.Key { return e.keys }

// InState returns the keys whose records have one of the given states.
func (e *Entries) InState(ctx context.Context, want ...State) ([]pointers.Key, error) {
	return e.filter(ctx, func(s State) bool { return slices.Contains(want, s) })
}

// NotPublished returns the keys that are not durably recorded as published.
func (e *Entries) NotPublished(ctx context.Context) ([]pointers.Key, error) {
	if err := errors.Join(e.settle(ctx), e.journal.flushSegments(ctx)); err != nil {
		return nil, err
	}
	return e.filter(ctx, func(s State) bool { return s != Published })
}

// settle rewrites the records whose last write failed. Until then, the datastore may return a state
// that a power failure or its own recovery would change, so no decision may rest on that state.
func (e *Entries) settle(ctx context.Context) error {
	e.journal.mu.Lock()
	settled := len(e.journal.index.uncertain) == 0
	e.journal.mu.Unlock()
	if settled {
		return nil
	}
	return e.writeRecords(ctx, func(was State) State { return was })
}

func (e *Entries) filter(ctx context.Context, match func(State) bool) ([]pointers.Key, error) {
	keys := make([]pointers.Key, 0, len(e.keys))
	for _, key := range e.keys {
		state, err := e.journal.State(ctx, key)
		if err != nil {
			return nil, err
		}
		if match(state) {
			keys = append(keys, key)
		}
	}
	return keys, nil
}

// State returns the state of an object: that of its own record or, if it has none, Published if a
// segment has it. It does not wait for a change in progress.
func (j *Journal) State(ctx context.Context, key pointers.Key) (State, error) {
	s, _, err := j.recordState(ctx, key)
	j.mu.Lock()
	defer j.mu.Unlock()
	if s == None && err == nil && len(j.segments.Find(key.GUID, key.App)) > 0 {
		s = Published
	}
	return s, err
}

func (j *Journal) recordState(ctx context.Context, key pointers.Key) (s State, certain bool, err error) {
	j.mu.Lock()
	s, certain = j.index.state(key)
	j.mu.Unlock()
	if certain {
		return s, certain, nil
	}
	at := keyOf(key)
	b, err := j.store.Get(ctx, at)
	if errors.Is(err, datastore.ErrNotFound) {
		return None, certain, nil
	}
	if err != nil {
		return None, certain, fmt.Errorf("reading %s: %w", j.prefix.Child(at), err)
	}
	if s, err = decodeState(at, b); err != nil {
		return None, certain, j.damaged(at, err)
	}
	return s, certain, nil
}

// MarkPublished records the objects as published. New records are unconfirmed until Confirm is
// called.
func (e *Entries) MarkPublished(ctx context.Context) error {
	changed, failed := e.change(ctx, Published, func(was State) bool { return was != Published })
	if len(changed) == 0 || (failed != nil && e.Only(changed).rollBack(ctx)) {
		return failed // Nothing changed, or the failed write was rolled back.
	}
	e.journal.markUnconfirmed(changed) // After a failed rollback, this lets the caller retry the removal.
	return failed
}

// rollBack removes the records that a failed write has left, and reports whether it could.
func (e *Entries) rollBack(ctx context.Context) bool {
	left, err := e.filter(ctx, func(s State) bool { return s != None })
	return err == nil && e.Only(left).Remove(ctx) == nil
}

func (j *Journal) markUnconfirmed(keys []pointers.Key) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, key := range keys {
		j.unconfirmed[key] = true
	}
}

// MarkWithdrawn changes the records in state Published to Withdrawn.
func (e *Entries) MarkWithdrawn(ctx context.Context) error {
	return e.changeAndConfirm(ctx, Withdrawn, func(was State) bool { return was == Published })
}

// Remove deletes the records.
func (e *Entries) Remove(ctx context.Context) error {
	return e.changeAndConfirm(ctx, None, func(was State) bool { return was != None })
}

// changeAndConfirm is like change, but also clears the unconfirmed marks and the deadlines on
// success.
func (e *Entries) changeAndConfirm(ctx context.Context, to State, applies func(was State) bool) error {
	_, err := e.change(ctx, to, applies)
	if err == nil {
		e.journal.Confirm(e.keys...)
		e.forgetDeadlines()
	}
	return err
}

// change moves each record whose current state satisfies applies to the state to. It returns the
// keys of those records.
func (e *Entries) change(ctx context.Context, to State, applies func(was State) bool) (changed []pointers.Key, err error) {
	if err := e.settle(ctx); err != nil {
		return nil, err
	}
	if changed, err = e.filter(ctx, applies); err != nil {
		return nil, err
	}
	if to == None { // first, because the segments apply again once a record is gone
		e.journal.removeFromSegments(changed, nil)
	}
	if err := e.journal.flushSegments(ctx); err != nil {
		return changed, err
	}
	return changed, e.Only(changed).writeRecords(ctx, func(State) State { return to })
}

// writeRecords sets the objects' own records to their next states.
func (e *Entries) writeRecords(ctx context.Context, next func(was State) State) error {
	var ops []change
	var changed []pointers.Key
	for _, key := range e.keys {
		was, certain, err := e.journal.recordState(ctx, key)
		if err != nil {
			return err
		}
		if to := next(was); was != to || !certain {
			at := keyOf(key)
			changed, ops = append(changed, key), append(ops, change{at, was, to, encode(at, to)})
		}
	}
	if len(ops) == 0 {
		return nil
	}
	err := e.journal.groupCommit(ctx, ops)
	e.journal.mu.Lock()
	defer e.journal.mu.Unlock()
	for i, key := range changed {
		if err == nil {
			e.journal.index.set(key, ops[i].is)
		} else if !errors.As(err, new(notAttempted)) {
			e.journal.index.uncertain[key] = true
		}
	}
	if err != nil {
		return fmt.Errorf("writing %s: %w", e.journal.prefix.Child(ops[0].key), err)
	}
	return nil
}

// Unconfirmed returns the keys that were recorded for a publish that has not succeeded yet.
func (e *Entries) Unconfirmed() (keys []pointers.Key) {
	e.journal.mu.Lock()
	defer e.journal.mu.Unlock()
	for _, key := range e.keys {
		if e.journal.unconfirmed[key] {
			keys = append(keys, key)
		}
	}
	return keys
}

// Confirm marks the records of successfully published objects as confirmed.
func (j *Journal) Confirm(keys ...pointers.Key) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, key := range keys {
		delete(j.unconfirmed, key)
	}
	releaseIfEmpty(&j.unconfirmed)
}

// releaseIfEmpty replaces an empty set, because a map keeps the megabytes that a batch made it
// take.
func releaseIfEmpty[K comparable](set *map[K]bool) {
	if len(*set) == 0 {
		*set = map[K]bool{}
	}
}
