package publisher

import (
	"cmp"
	"context"
	"iter"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher/foreach"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher/journal"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// An Order is the desired state of an object.
type Order uint8

// The orders. A lane executes them in this sequence.
const (
	Withdraw     Order = iota
	Publish            // publish, unless the object is already published
	PublishAgain       // publish, even if the object is already published
	PublishOnce        // publish for OnceTTL, without journaling

	replayWithdrawal // withdraw, if the journal still says so
	replayPublish    // publish, if the journal still says so
	announce         // publish the node's ID while it is a client; its only key is the zero key
	merge            // merge fragments into runs; its only key is the zero key
	sweep            // keep withdrawing expired objects; its only key is the zero key
	shared           // publish for the callers that wait in Queue.share
	sharedProvide    // like shared, for the callers of Provide
	numOrders
)

// A Lane is a part of the queue that executes one round at a time. Lanes do not delay each other,
// and stop separately.
type Lane uint8

// The lanes.
const (
	Providing Lane = iota
	Replaying
	Announcing
	Merging
	Expiring
	numLanes
)

var laneOrders = [numLanes][]Order{
	Providing:  {Withdraw, Publish, PublishAgain, PublishOnce},
	Replaying:  {replayWithdrawal, replayPublish},
	Announcing: {announce},
	Merging:    {merge},
	Expiring:   {sweep},
}

const (
	// OnceTTL is the time after which an object of PublishOnce is withdrawn.
	OnceTTL = time.Hour
	// roundSize is the maximum number of objects in one round.
	roundSize = 4 * foreach.BatchSize
)

// An executor carries out an order for keys, which are grouped by application. Unless ctx is done
// first, it calls done with the result of each, but not concurrently.
type executor func(ctx context.Context, o Order, keys []pointers.Key, done func(pointers.Key, error))

// A Queue holds the desired states of objects until they are reached, and retries failures with
// backoff. It is safe for concurrent use.
type Queue struct {
	execute  executor
	batches  *job.Group          // the batches of shared calls
	volatile *semaphore.Weighted // see lockVolatile
	// stored is nil without a datastore. Otherwise it follows the Providing lane; see store.
	stored *journal.Orders

	mu    sync.Mutex
	lanes [numLanes]lane
	// In each lane, an object has at most one order that is due or delayed, and one that is running.
	// Only PublishOnce can wait behind Withdraw.
	due, delayed, running [numOrders]keySet
	expires               map[idspace.ID]time.Time  // the objects that PublishOnce has published
	singles               atomic.Int32              // calls that are publishing individually
	calls                 map[callKind][]sharedCall // calls that wait for a batch
	sharing               sharingState
	intents               map[pointers.Key]intent
	claims                uint64 // number of calls of claim
	suspended             map[pointers.Key]*suspension
}

type lane struct {
	orders   []Order
	group    *job.Group
	wake     job.Signal
	backoff  job.Backoff
	roundEnd chan struct{} // closed at the end of the current round
	// The timers are nil unless set. Only the lane's goroutine uses them.
	retry, expiry <-chan time.Time
}

func newQueue(execute executor) *Queue {
	q := &Queue{execute: execute, batches: job.NewGroup(), expires: map[idspace.ID]time.Time{}, calls: map[callKind][]sharedCall{}}
	q.suspended = map[pointers.Key]*suspension{}
	q.intents = map[pointers.Key]intent{}
	q.sharing.calls = map[callKind]int{}
	q.volatile = semaphore.NewWeighted(math.MaxInt64)
	for i, orders := range laneOrders {
		q.lanes[i] = lane{orders: orders, group: job.NewGroup(), wake: job.NewSignal(), backoff: foreach.NewBackoff()}
	}
	return q
}

// start makes the lanes execute orders once ready is closed.
func (q *Queue) start(ready <-chan struct{}) {
	for i := range q.lanes {
		l := &q.lanes[i]
		l.group.Go(func() {
			select {
			case <-ready:
				q.run(l.group.Context(), l)
			case <-l.group.Done():
			}
		})
	}
}

// StopLanes stops lanes and waits for them. Published objects stay published.
func (q *Queue) StopLanes(lanes ...Lane) {
	for _, l := range lanes {
		q.lanes[l].group.Stop()
	}
}

// Stop stops all lanes, and the batching of calls.
func (q *Queue) Stop() {
	q.batches.Stop()
	q.StopLanes(Providing, Replaying, Announcing, Merging, Expiring)
}

// Add queues o for objects of app, and replaces their pending orders. It does not block. It returns
// false if the order's lane has stopped.
func (q *Queue) Add(o Order, app string, guids ...idspace.ID) bool {
	l := &q.lanes[slices.IndexFunc(laneOrders[:], func(all []Order) bool { return slices.Contains(all, o) })]
	if l.group.Context().Err() != nil {
		return false
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, g := range guids {
		key := pointers.Key{GUID: g, App: app}
		if i, running := q.intents[key]; running && (o == Withdraw || o == Publish || o == PublishAgain) {
			i = i.followedBy(o == Withdraw)
			i.submitted, i.queued = true, true
			q.intents[key] = i
		}
		switch {
		case o != PublishOnce:
			q.drop(key, l.orders...)
			delete(q.suspended, key)
		case q.pending(key, Publish, PublishAgain): // Those last longer.
			continue
		default: // A pending withdrawal goes first, or the object would stay permanent.
			q.drop(key, PublishOnce)
		}
		q.due[o].add(key)
		if l == &q.lanes[Providing] {
			q.store(key)
		}
	}
	l.wake.Notify()
	return true
}

// restore queues the orders of an earlier run, and keeps them up to date from now on.
func (q *Queue) restore(stored *journal.Orders) {
	q.Add(Withdraw, ProvidersApp, stored.List(journal.Withdrawn)...)
	q.Add(Publish, ProvidersApp, stored.List(journal.Published)...)
	q.stored = stored
}

// store copies the latest order for key to q.stored, unless that is PublishOnce. It must follow
// each change of the Providing lane's orders, under q.mu. Publisher.saveOrders persists the copy.
func (q *Queue) store(key pointers.Key) {
	if q.stored == nil {
		return
	}
	state := journal.None
	switch {
	case q.pending(key, Publish, PublishAgain):
		state = journal.Published
	case q.pending(key, Withdraw) || q.running[Withdraw].has(key):
		state = journal.Withdrawn
	case q.running[Publish].has(key) || q.running[PublishAgain].has(key):
		state = journal.Published
	}
	q.stored.Set(key.GUID, state)
}

// pending reports whether one of orders is due or delayed for key.
func (q *Queue) pending(key pointers.Key, orders ...Order) bool {
	return slices.ContainsFunc(orders, func(o Order) bool { return q.due[o].has(key) || q.delayed[o].has(key) })
}

func (q *Queue) drop(key pointers.Key, orders ...Order) {
	for _, o := range orders {
		q.due[o].remove(key)
		q.delayed[o].remove(key)
	}
}

// Clear drops the pending orders to provide objects, and returns their number.
func (q *Queue) Clear() (cleared int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, o := range []Order{Publish, PublishAgain, PublishOnce} {
		for _, set := range []keySet{q.due[o], q.delayed[o]} {
			for key := range set.all {
				set.remove(key)
				q.store(key)
				cleared++
			}
		}
	}
	return cleared
}

// Retry makes the failed orders of the Providing lane due. It returns false if that has stopped.
func (q *Queue) Retry() bool {
	l := &q.lanes[Providing]
	q.mu.Lock()
	l.backoff.Reset()
	q.mu.Unlock()
	q.requeue(l)
	l.wake.Notify()
	return l.group.Context().Err() == nil
}

// override keeps older orders from undoing a direct call for objects of one application. It cancels
// their expiries and the given orders, and waits for those that are running.
func (q *Queue) override(ctx context.Context, keys []pointers.Key, orders ...Order) error {
	for len(keys) > 0 && keys[0].App == ProvidersApp {
		running := false
		q.mu.Lock()
		for _, key := range keys {
			if q.intents[key].queued { // The order is newer than the call.
				continue
			}
			delete(q.expires, key.GUID)
			q.drop(key, orders...)
			q.store(key)
			running = running || slices.ContainsFunc(orders, func(o Order) bool { return q.running[o].has(key) })
		}
		roundEnd := q.lanes[Providing].roundEnd
		q.mu.Unlock()
		if !running {
			break
		}
		select {
		case <-roundEnd:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// A suspension is the withdrawal or the expiry of an object that direct calls are overriding.
type suspension struct {
	calls int
	at    time.Time // of the expiry; zero for a withdrawal
}

// suspend remembers the withdrawals and expiries of keys before override cancels them. resume
// restores those of the objects for which all direct calls have failed.
func (q *Queue) suspend(keys []pointers.Key) (resume func(failures)) {
	if keys[0].App != ProvidersApp {
		return func(failures) {}
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	own := make(map[pointers.Key]*suspension)
	for _, key := range keys {
		s := q.suspended[key]
		if q.pending(key, Withdraw) || q.running[Withdraw].has(key) {
			s = cmp.Or(s, new(suspension))
		} else if at, expires := q.expires[key.GUID]; expires {
			s = cmp.Or(s, &suspension{at: at})
		}
		if s != nil {
			s.calls++
			own[key], q.suspended[key] = s, s
		}
	}
	return func(failed failures) { q.resume(own, failed) }
}

func (q *Queue) resume(own map[pointers.Key]*suspension, failed failures) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for key, s := range own { // unordered: objects are independent
		s.calls--
		_, restore := failed[key]
		if q.suspended[key] != s || (restore && s.calls > 0) {
			continue
		}
		delete(q.suspended, key)
		switch {
		case !restore || q.pending(key, Publish, PublishAgain):
		case s.at.After(time.Now()):
			q.expires[key.GUID] = s.at
		default:
			q.due[Withdraw].add(key)
			q.store(key)
			q.lanes[Providing].wake.Notify()
		}
	}
}

// overriddenWithdrawals returns those of a direct call's keys whose queued withdrawals only that
// call is overriding.
func (q *Queue) overriddenWithdrawals(keys []pointers.Key) (overridden []pointers.Key) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, key := range keys {
		if s := q.suspended[key]; s != nil && s.at.IsZero() && s.calls == 1 {
			overridden = append(overridden, key)
		}
	}
	return overridden
}

// unfinished iterates over the objects that have the order o. The queue is locked meanwhile.
func (q *Queue) unfinished(o Order) iter.Seq[pointers.Key] {
	return func(yield func(pointers.Key) bool) {
		q.mu.Lock()
		defer q.mu.Unlock()
		for _, set := range []keySet{q.due[o], q.delayed[o], q.running[o]} {
			for key := range set.all {
				if !yield(key) {
					return
				}
			}
		}
	}
}

func (q *Queue) run(ctx context.Context, l *lane) {
	for ctx.Err() == nil {
		select {
		case <-l.wake:
		case <-l.retry:
			l.retry = nil
			q.requeue(l)
		case <-l.expiry:
			q.expire(l)
		case <-ctx.Done():
			return
		}
		for _, o := range l.orders {
			q.round(ctx, l, o)
		}
	}
}

// requeue makes the delayed orders of l due.
func (q *Queue) requeue(l *lane) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, o := range l.orders {
		for key := range q.delayed[o].all {
			q.due[o].add(key)
		}
		q.delayed[o] = nil
	}
}

// round executes o for some of the objects for which it is due.
func (q *Queue) round(ctx context.Context, l *lane, o Order) {
	keys := q.beginRound(l, o)
	if len(keys) == 0 {
		return
	}
	slices.SortFunc(keys, func(a, b pointers.Key) int { return cmp.Compare(a.App, b.App) })
	q.execute(ctx, o, keys, func(key pointers.Key, err error) {
		if err != nil {
			return
		}
		q.mu.Lock()
		defer q.mu.Unlock()
		q.running[o].remove(key)
		l.backoff.Reset()
		if o == Withdraw || o == Publish || o == PublishAgain {
			delete(q.expires, key.GUID)
			delete(q.suspended, key)
			q.store(key)
		}
	})
	q.endRound(l, o)
}

func (q *Queue) beginRound(l *lane, o Order) (keys []pointers.Key) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for key := range q.due[o].all {
		if len(keys) == roundSize {
			l.wake.Notify()
			break
		}
		if o == PublishOnce && q.pending(key, Withdraw) {
			continue
		}
		keys = append(keys, key)
		q.due[o].remove(key)
		q.running[o].add(key)
	}
	l.roundEnd = make(chan struct{})
	return keys
}

// endRound delays the orders that have not succeeded, unless newer ones replace them.
func (q *Queue) endRound(l *lane, o Order) {
	q.mu.Lock()
	defer q.mu.Unlock()
	first := !slices.ContainsFunc(l.orders, func(o Order) bool { return len(q.delayed[o]) > 0 })
	for key := range q.running[o].all {
		if (o == Publish || o == PublishAgain) && !q.pending(key, Withdraw) {
			q.drop(key, PublishOnce) // as in Add
		}
		if !q.pending(key, l.orders...) || (o == Withdraw && !q.pending(key, Withdraw, Publish, PublishAgain)) {
			q.delayed[o].add(key)
		}
	}
	if first && len(q.delayed[o]) > 0 {
		l.retry = time.After(l.backoff.Next())
	}
	if o == PublishOnce && l.expiry == nil {
		l.expiry = time.After(0) // expire computes the time.
	}
	q.running[o] = nil
	close(l.roundEnd)
}

// expireLater has objects withdrawn after OnceTTL. Only the executor of PublishOnce may call it.
func (q *Queue) expireLater(keys []pointers.Key) {
	q.mu.Lock()
	defer q.mu.Unlock()
	at := time.Now().Add(OnceTTL)
	for _, key := range keys {
		q.expires[key.GUID] = at
	}
}

// IsQueued reports whether an object is about to be provided.
func (q *Queue) IsQueued(g idspace.ID) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	key, orders := pointers.Key{GUID: g, App: ProvidersApp}, []Order{Publish, PublishAgain, PublishOnce}
	running := slices.ContainsFunc(orders, func(o Order) bool { return q.running[o].has(key) })
	return q.pending(key, orders...) || (running && !q.pending(key, Withdraw))
}

// HasOnce reports whether an object is currently published by PublishOnce.
func (q *Queue) HasOnce(g idspace.ID) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	_, has := q.expires[g]
	return has
}

// expire queues the withdrawal of expired objects. It scans them at most once a second.
func (q *Queue) expire(l *lane) {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()
	next := OnceTTL
	for g, at := range q.expires { // unordered: every expired object is queued
		key := pointers.Key{GUID: g, App: ProvidersApp}
		if !at.After(now) && !q.pending(key, l.orders...) {
			q.due[Withdraw].add(key)
		}
		next = min(next, at.Sub(now))
	}
	l.expiry = time.After(max(next, time.Second))
}
