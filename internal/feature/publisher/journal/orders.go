package journal

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// orderPages is the prefix of the log of orders.
const orderPages = "/orders/"

// Orders holds the states that objects of ExpiringApp have yet to reach: a persistent copy of the
// provider queue. It costs one write for many objects, whereas their records may cost one each. It
// is safe for concurrent use.
type Orders struct {
	log            *guidLog[uint32]
	changes, saved atomic.Uint64 // the number of changes, and a lower bound of the persisted ones
}

// LoadOrders reads the orders. It moves the objects that are to be withdrawn to records.Withdrawn,
// so that they are not served again. Their own records do not change.
func (j *Journal) LoadOrders(ctx context.Context, records *Records) (*Orders, error) {
	o := &Orders{log: newLog[uint32](j.store, orderPages, "delete it, and repeat the calls of StartProviding and StopProviding")}
	if err := o.log.load(ctx, func(idspace.ID) bool { return true }); err != nil {
		return nil, fmt.Errorf("reading the orders in %s: %w", j.prefix, err)
	}
	withdrawn := slices.DeleteFunc(o.List(Withdrawn), func(guid idspace.ID) bool {
		state, _ := j.State(ctx, pointers.Key{GUID: guid, App: ExpiringApp}) // The order runs in any case.
		return state != Published
	})
	if len(withdrawn) > 0 {
		records.Withdrawn[ExpiringApp] = append(records.Withdrawn[ExpiringApp], withdrawn...)
		records.Published[ExpiringApp] = slices.DeleteFunc(records.Published[ExpiringApp], func(guid idspace.ID) bool {
			return State(o.log.get(guid)) == Withdrawn
		})
		records.Segments = j.effectiveSegments(records)
	}
	return o, nil
}

// List returns the objects that are to reach the state s.
func (o *Orders) List(s State) []idspace.ID {
	return o.log.matching(func(v uint32) bool { return State(v) == s })
}

// Set replaces an object's order in memory. None deletes it.
func (o *Orders) Set(guid idspace.ID, s State) {
	o.log.mu.Lock()
	defer o.log.mu.Unlock()
	if State(o.log.current[guid]) != s {
		o.log.set(guid, uint32(s))
		o.log.dirty[guid] = true
		o.changes.Add(1)
	}
}

// IsSaved reports whether all changes are durable.
func (o *Orders) IsSaved() bool { return o.saved.Load() == o.changes.Load() }

// Save makes the changes so far durable. Concurrent calls share a write.
func (o *Orders) Save(ctx context.Context) error {
	changes := o.changes.Load()
	if err := o.log.flush(ctx); err != nil {
		return fmt.Errorf("writing the provider queue: %w", err)
	}
	o.saved.Store(changes)
	_ = o.log.compact(ctx) // The next call retries.
	return nil
}
