package journal

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/ipfs/go-datastore"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// ExpiringApp is the only application whose objects can have deadlines.
const ExpiringApp = "providers"

// deadlinePages is the prefix of the log of deadlines.
const deadlinePages = "/deadlines/"

// A deadline is the Unix time, in seconds, at which an object expires, or one of these constants.
type deadline uint32

const (
	unset  deadline = 0              // the object does not expire, but can get a deadline
	pinned deadline = math.MaxUint32 // the object cannot get a deadline until it is withdrawn
)

// deadlineAt rounds t up to a deadline.
func deadlineAt(t time.Time) deadline {
	return deadline(min(max(t.Add(time.Second-1).Unix(), int64(unset+1)), int64(pinned-1)))
}

func (d deadline) passed(now time.Time) bool {
	return d != unset && d != pinned && int64(d) <= now.Unix()
}

// LoadDeadlines reads the deadlines, and removes the expired objects from the journal and from
// records. Either it or DiscardDeadlines must be called before objects of ExpiringApp change.
func (j *Journal) LoadDeadlines(ctx context.Context, records *Records, now time.Time) error {
	published := func(guid idspace.ID) bool {
		state, err := j.State(ctx, pointers.Key{GUID: guid, App: ExpiringApp})
		return err != nil || state == Published
	}
	if err := j.deadlines.load(ctx, published); err != nil {
		return j.deadlinesError("reading", err)
	}
	for guids := range slices.Chunk(j.Expired(now), maxPageEntries) {
		keys := make([]pointers.Key, len(guids))
		for i, guid := range guids {
			keys[i] = pointers.Key{GUID: guid, App: ExpiringApp}
		}
		entries := j.Lock(keys...)
		_ = entries.Remove(ctx) // After a failure, Expired still lists the objects.
		entries.Unlock()
	}
	_ = j.CompactDeadlines(ctx) // A short run may end before its first sweep, which retries.
	records.Published[ExpiringApp] = slices.DeleteFunc(records.Published[ExpiringApp], func(guid idspace.ID) bool { return !published(guid) })
	records.Segments = j.effectiveSegments(records)
	return nil
}

// DiscardDeadlines deletes the stored deadlines, so that they cannot later apply to objects that
// have meanwhile been published without one.
func (j *Journal) DiscardDeadlines(ctx context.Context) error {
	return j.deadlinesError("deleting", j.deadlines.discard(ctx))
}

// CompactDeadlines frees the space of obsolete deadlines, if there are many.
func (j *Journal) CompactDeadlines(ctx context.Context) error {
	return j.deadlinesError("compacting", j.deadlines.compact(ctx))
}

func (j *Journal) deadlinesError(action string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s the deadlines in %s: %w", action, j.prefix, err)
}

// Expired returns the objects of ExpiringApp whose deadlines have passed. They may include some
// whose publish has failed.
func (j *Journal) Expired(now time.Time) []idspace.ID {
	return j.deadlines.matching(func(d deadline) bool { return d.passed(now) })
}

// The following methods require objects of ExpiringApp. Pin or SetDeadline must precede each
// publish.

// Expired returns the keys whose deadlines have passed.
func (e *Entries) Expired(now time.Time) []pointers.Key {
	return slices.DeleteFunc(slices.Clone(e.keys), func(key pointers.Key) bool { return !e.journal.deadlines.get(key.GUID).passed(now) })
}

// Pin records that the objects never expire.
func (e *Entries) Pin(ctx context.Context) error {
	return e.updateDeadlines(ctx, func(deadline, State) deadline { return pinned })
}

// SetDeadline records when the objects expire, except for those that are published and pinned.
func (e *Entries) SetDeadline(ctx context.Context, at time.Time) error {
	return e.updateDeadlines(ctx, func(was deadline, s State) deadline {
		if was == pinned && s == Published {
			return pinned
		}
		return deadlineAt(at)
	})
}

// ForceDeadline is like SetDeadline, but also unpins the objects.
func (e *Entries) ForceDeadline(ctx context.Context, at time.Time) error {
	return e.updateDeadlines(ctx, func(deadline, State) deadline { return deadlineAt(at) })
}

// Postpone keeps the objects from expiring before at.
func (e *Entries) Postpone(ctx context.Context, at time.Time) error {
	return e.updateDeadlines(ctx, func(was deadline, _ State) deadline {
		if was == unset {
			return unset
		}
		return max(was, deadlineAt(at))
	})
}

func (e *Entries) updateDeadlines(ctx context.Context, next func(deadline, State) deadline) error {
	if len(e.keys) == 0 {
		return nil
	}
	changes := make(map[idspace.ID]deadline, len(e.keys))
	for _, key := range e.keys {
		state, err := e.journal.State(ctx, key)
		if err != nil {
			return err
		}
		changes[key.GUID] = next(e.journal.deadlines.get(key.GUID), state)
	}
	return e.journal.deadlinesError("writing", e.journal.deadlines.update(ctx, changes))
}

// forgetDeadlines needs no write: LoadDeadlines skips the objects that are not published, and a
// later publish appends a new entry first.
func (e *Entries) forgetDeadlines() {
	for _, key := range e.keys {
		if key.App == ExpiringApp {
			e.journal.deadlines.forget(key.GUID)
		}
	}
}

// IsSpent reports whether the journal of a node that is not running has nothing left to publish.
// It removes the objects that have expired.
func IsSpent(ctx context.Context, store datastore.Batching, network string, node idspace.ID) (bool, error) {
	j, records, err := Open(ctx, store, network, node)
	if err != nil {
		return false, err
	}
	if err := j.LoadDeadlines(ctx, records, time.Now()); err != nil {
		return false, err
	}
	orders, err := j.LoadOrders(ctx, records)
	records.Withdrawn = nil
	return err == nil && records.Len()+len(records.Segments)+len(orders.List(Published)) == 0, err
}
