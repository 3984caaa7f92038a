package journal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/ipfs/go-datastore"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// Entries are the records of some objects, locked for one caller. Each method changes all of them
// with one commit.
type Entries struct {
	journal *Journal
	keys    []pointers.Key
}

// Lock waits until nobody else has locked any of these objects. The caller must Unlock them.
func (j *Journal) Lock(keys ...pointers.Key) *Entries {
	e := &Entries{j, slices.Clone(keys)}
	slices.SortFunc(e.keys, byKey) // one order for all callers prevents deadlocks
	e.keys = slices.Compact(e.keys)
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, key := range e.keys {
		for j.locked[key] {
			j.unlocked.Wait()
		}
		j.locked[key] = true
	}
	return e
}

func byKey(a, b pointers.Key) int {
	return cmp.Or(idspace.Compare(a.GUID, b.GUID), cmp.Compare(a.App, b.App))
}

// Unlock lets others lock the objects.
func (e *Entries) Unlock() {
	e.journal.mu.Lock()
	defer e.journal.mu.Unlock()
	for _, key := range e.keys {
		delete(e.journal.locked, key)
	}
	e.journal.unlocked.Broadcast()
}

// Only returns the entries of some of the locked objects. Unlock the whole, not this part.
func (e *Entries) Only(keys []pointers.Key) *Entries { return &Entries{e.journal, keys} }

// State returns what is recorded of the first object. It is for entries of one object.
func (e *Entries) State(ctx context.Context) (State, error) { return e.journal.state(ctx, e.keys[0]) }

// InState lists the objects whose record has this state.
func (e *Entries) InState(ctx context.Context, as State) (keys []pointers.Key, err error) {
	for _, key := range e.keys {
		is, err := e.journal.state(ctx, key)
		if err != nil {
			return nil, err
		}
		if is == as {
			keys = append(keys, key)
		}
	}
	return keys, nil
}

func (j *Journal) state(ctx context.Context, key pointers.Key) (State, error) {
	j.mu.Lock()
	s, sure := j.index.state(key)
	j.mu.Unlock()
	if sure {
		return s, nil
	}
	at := keyOf(key)
	b, err := j.store.Get(ctx, at)
	if errors.Is(err, datastore.ErrNotFound) {
		return None, nil
	}
	if err != nil {
		return None, fmt.Errorf("reading %s: %w", j.prefix.Child(at), err)
	}
	if s, err = decodeState(at, b); err != nil {
		return None, j.damaged(at, err)
	}
	return s, nil
}

// MarkPublished records the objects as published. New records are unconfirmed until Confirm.
func (e *Entries) MarkPublished(ctx context.Context) error {
	changed, failed := e.change(ctx, Published, func(was State) bool { return was != Published })
	if len(changed) == 0 || failed != nil && e.Only(changed).Remove(ctx) == nil {
		return failed // a record that was half written does not come back
	}
	e.journal.mu.Lock()
	defer e.journal.mu.Unlock()
	for _, key := range changed {
		e.journal.unconfirmed[key] = true // if they could not be removed now, the caller tries again when it gives them up
	}
	return failed
}

// MarkWithdrawn records those objects as withdrawn that were recorded as published.
func (e *Entries) MarkWithdrawn(ctx context.Context) error {
	return e.changeFinally(ctx, Withdrawn, func(was State) bool { return was == Published })
}

// Remove deletes the records.
func (e *Entries) Remove(ctx context.Context) error {
	return e.changeFinally(ctx, None, func(was State) bool { return was != None })
}

// changeFinally is change for records that need no confirmation afterwards.
func (e *Entries) changeFinally(ctx context.Context, is State, changes func(was State) bool) error {
	_, err := e.change(ctx, is, changes)
	if err == nil {
		e.journal.Confirm(e.keys...)
	}
	return err
}

// change gives the state is to the records for which changes returns true, and lists them.
func (e *Entries) change(ctx context.Context, is State, changes func(was State) bool) (changed []pointers.Key, err error) {
	var ops []change
	for _, key := range e.keys {
		was, err := e.journal.state(ctx, key)
		if err != nil {
			return nil, err
		}
		if changes(was) {
			changed, ops = append(changed, key), append(ops, change{keyOf(key), was, is})
		}
	}
	if len(ops) == 0 {
		return nil, nil
	}
	err = e.journal.commitTogether(ctx, ops)
	e.journal.mu.Lock()
	defer e.journal.mu.Unlock()
	for _, key := range changed {
		if err == nil {
			e.journal.index.set(key, is)
		} else {
			e.journal.index.unsure[key] = true
		}
	}
	if err != nil {
		err = fmt.Errorf("writing %s: %w", e.journal.prefix.Child(ops[0].place), err)
	}
	return changed, err
}

// Unconfirmed lists the objects that were recorded for a publish, but that no call has published
// yet.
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

// Confirm keeps the records of objects that have been published.
func (j *Journal) Confirm(keys ...pointers.Key) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, key := range keys {
		delete(j.unconfirmed, key)
	}
}
