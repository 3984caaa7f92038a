package publisher

import (
	"context"
	"errors"
	"iter"
	"maps"
	"math"
	"slices"
	"sync"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// An intent is what the latest call wants of an object for which direct calls are running. An
// earlier call may reach the core last, because it waits for a batch, a lock or a retry.
type intent struct {
	calls     int32
	withdrawn uint64 // Queue.claims at its latest withdrawal
	withdraw  bool
	submitted bool // the latest call takes effect, so opposite ones have nothing left to do
	queued    bool // the latest call has added an order
	contested bool // there have been opposite calls
}

// A directCall is an application's call for a change, which a later call may reverse.
type directCall struct {
	claim uint64 // Queue.claims when it was submitted; guarded by Queue.mu
}

// followedBy returns the intent after another call has begun.
func (i intent) followedBy(withdraw bool) intent {
	if i.calls > 0 && i.withdraw != withdraw {
		i.contested, i.submitted = true, false
	}
	i.withdraw, i.queued = withdraw, false
	return i
}

// beginCall records that a direct call for key has begun. The caller must call endCall.
func (q *Queue) beginCall(key pointers.Key, withdraw bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	i := q.intents[key].followedBy(withdraw)
	i.calls++
	q.intents[key] = i
}

func (q *Queue) endCall(key pointers.Key) {
	q.mu.Lock()
	defer q.mu.Unlock()
	i := q.intents[key]
	i.calls--
	q.intents[key] = i
	if i.calls == 0 {
		delete(q.intents, key)
	}
	if len(q.intents) == 0 { // A map keeps the megabytes that a bulk call has made it take.
		q.intents = map[pointers.Key]intent{}
	}
}

// asCalls makes each object of a bulk call a direct call, from when it is pulled until its result.
func (q *Queue) asCalls(app string, withdraw bool, gs iter.Seq[idspace.ID], o Observer) (iter.Seq[idspace.ID], Observer) {
	each := o.Each
	o.Each = func(g idspace.ID, err error) {
		q.endCall(pointers.Key{GUID: g, App: app})
		if each != nil {
			each(g, err)
		}
	}
	return func(yield func(idspace.ID) bool) {
		for g := range gs {
			q.beginCall(pointers.Key{GUID: g, App: app}, withdraw)
			if !yield(g) {
				q.endCall(pointers.Key{GUID: g, App: app})
				return
			}
		}
	}, o
}

// claim returns the keys for which no later call has reversed c. If submitted is set, it also
// records that c takes effect. Opposite changes must be locked out until c is submitted.
func (q *Queue) claim(c change, keys []pointers.Key, submitted bool) []pointers.Key {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.claims++
	if c.direct != nil {
		c.direct.claim = q.claims
	}
	return slices.DeleteFunc(slices.Clone(keys), func(key pointers.Key) bool {
		i, running := q.intents[key]
		isLatest := i.withdraw == (c.kind == kindWithdraw)
		if c.direct != nil && !isLatest && i.submitted {
			return true
		}
		if c.kind == kindWithdraw {
			i.withdrawn = q.claims
		}
		i.submitted = i.submitted || (c.direct != nil && isLatest && submitted)
		if running {
			q.intents[key] = i
		}
		return false
	})
}

// lockVolatile replaces the journal's locks for a volatile change. Such changes run concurrently,
// unless one of their objects is contested. unlock may be called more than once.
func (q *Queue) lockVolatile(ctx context.Context, keys []pointers.Key) (unlock func(), err error) {
	weight := int64(1)
	q.mu.Lock()
	if slices.ContainsFunc(keys, func(key pointers.Key) bool { return q.intents[key].contested }) {
		weight = math.MaxInt64
	}
	q.mu.Unlock()
	if !q.volatile.TryAcquire(weight) {
		err = q.volatile.Acquire(ctx, weight)
	}
	return sync.OnceFunc(func() { q.volatile.Release(weight) }), err
}

// dropSuperseded removes the failures of a direct call that are due to a later call. A publish
// is also superseded if a concurrent one is rolled back, which remains a failure.
func (q *Queue) dropSuperseded(c change, failed failures) {
	q.mu.Lock()
	defer q.mu.Unlock()
	maps.DeleteFunc(failed, func(key pointers.Key, err error) bool {
		isSuperseded := errors.Is(err, overlay.ErrBusy) && !errors.Is(err, overlay.ErrDatastore)
		i := q.intents[key]
		return isSuperseded && (c.kind == kindWithdraw || (i.contested && i.withdrawn > c.direct.claim))
	})
}
