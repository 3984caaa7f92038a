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

// Entries is a locked set of records. Each method that modifies them uses a single commit.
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

// Unlock releases the records.
func (e *Entries) Unlock() {
	e.journal.mu.Lock()
	defer e.journal.mu.Unlock()
	for _, key := range e.keys {
		delete(e.journal.locked, key)
	}
	e.journal.unlocked.Broadcast()
}

// Only returns a view of a subset of the locked records. Call Unlock on e, not on the view.
func (e *Entries) Only(keys []pointers.Key) *Entries { return &Entries{e.journal, keys} }

// State returns the state of the first record. It is meant for Entries with a single key.
func (e *Entries) State(ctx context.Context) (State, error) { return e.journal.state(ctx, e.keys[0]) }

// InState returns the keys whose records have the given state.
func (e *Entries) InState(ctx context.Context, want State) (keys []pointers.Key, err error) {
	for _, key := range e.keys {
		state, err := e.journal.state(ctx, key)
		if err != nil {
			return nil, err
		}
		if state == want {
			keys = append(keys, key)
		}
	}
	return keys, nil
}

func (j *Journal) state(ctx context.Context, key pointers.Key) (State, error) {
	j.mu.Lock()
	s, certain := j.index.state(key)
	j.mu.Unlock()
	if certain {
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

// MarkPublished records the objects as published. New records are unconfirmed until Confirm is
// called.
func (e *Entries) MarkPublished(ctx context.Context) error {
	changed, failed := e.change(ctx, Published, func(was State) bool { return was != Published })
	if len(changed) == 0 || failed != nil && e.Only(changed).Remove(ctx) == nil {
		return failed // Nothing changed, or the failed write was rolled back.
	}
	e.journal.mu.Lock()
	defer e.journal.mu.Unlock()
	for _, key := range changed {
		// After a failed rollback, this lets the caller retry the removal.
		e.journal.unconfirmed[key] = true
	}
	return failed
}

// MarkWithdrawn changes the records in state Published to Withdrawn.
func (e *Entries) MarkWithdrawn(ctx context.Context) error {
	return e.changeAndConfirm(ctx, Withdrawn, func(was State) bool { return was == Published })
}

// Remove deletes the records.
func (e *Entries) Remove(ctx context.Context) error {
	return e.changeAndConfirm(ctx, None, func(was State) bool { return was != None })
}

// changeAndConfirm is like change, but also clears the unconfirmed marks on success.
func (e *Entries) changeAndConfirm(ctx context.Context, to State, applies func(was State) bool) error {
	_, err := e.change(ctx, to, applies)
	if err == nil {
		e.journal.Confirm(e.keys...)
	}
	return err
}

// change moves each record whose current state satisfies applies to the state to. It returns the
// keys of those records.
func (e *Entries) change(ctx context.Context, to State, applies func(was State) bool) (changed []pointers.Key, err error) {
	var ops []change
	for _, key := range e.keys {
		was, err := e.journal.state(ctx, key)
		if err != nil {
			return nil, err
		}
		if applies(was) {
			changed, ops = append(changed, key), append(ops, change{keyOf(key), was, to})
		}
	}
	if len(ops) == 0 {
		return nil, nil
	}
	err = e.journal.groupCommit(ctx, ops)
	e.journal.mu.Lock()
	defer e.journal.mu.Unlock()
	for _, key := range changed {
		if err == nil {
			e.journal.index.set(key, to)
		} else {
			e.journal.index.uncertain[key] = true
		}
	}
	if err != nil {
		err = fmt.Errorf("writing %s: %w", e.journal.prefix.Child(ops[0].key), err)
	}
	return changed, err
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
}
