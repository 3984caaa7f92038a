package publisher

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher/foreach"
)

// A Schedule publishes and withdraws objects in the background, and retries failures with backoff.
// Its goroutine starts with the first order. It is safe for concurrent use.
type Schedule struct {
	group     *job.Group
	publisher *Publisher
	wake      job.Signal

	mu      sync.Mutex
	started bool
	orders  map[idspace.ID]Order
	failed  map[idspace.ID]Order // orders to requeue at retryAt
	retryAt time.Time
	backoff job.Backoff
	expires map[idspace.ID]time.Time // expiry times of the objects published by PublishOnce

	executing map[idspace.ID]Order // the orders of the current round
	executed  chan struct{}        // closed at the end of that round
}

// An Order is the action scheduled for an object.
type Order uint8

// The orders of a Schedule.
const (
	Publish      Order = iota // publish, unless the object is already published
	PublishAgain              // publish, even if the object is already published
	PublishOnce               // publish for a limited time, without journaling
	Withdraw
)

// permanent reports whether o publishes an object until it is explicitly withdrawn.
func (o Order) permanent() bool { return o == Publish || o == PublishAgain }

// maxOrders is the number of orders executed in one round.
const maxOrders = 2 * foreach.BatchSize

// ProvidersApp is the application of a Schedule's objects: the content of libp2p's routing.
const ProvidersApp = "providers"

// OnceTTL is the time after which an object of PublishOnce is withdrawn.
const OnceTTL = time.Hour

// newSchedule returns a Schedule that executes orders once the node is active.
func newSchedule(p *Publisher) *Schedule {
	return &Schedule{
		group: job.NewGroup(), publisher: p, wake: job.NewSignal(), backoff: foreach.NewBackoff(),
		orders: make(map[idspace.ID]Order), failed: make(map[idspace.ID]Order), expires: make(map[idspace.ID]time.Time),
	}
}

// Stop stops the Schedule and waits for its goroutine. Published objects stay published.
func (s *Schedule) Stop() { s.group.Stop() }

// Add schedules o for the objects gs, replacing their pending orders. It returns false if the
// Schedule has stopped.
func (s *Schedule) Add(o Order, gs []idspace.ID) bool {
	return s.change(func() {
		for _, g := range gs {
			if o == PublishOnce && s.willPublish(g) {
				continue // The pending order lasts at least as long.
			}
			delete(s.failed, g)
			s.orders[g] = o
		}
	})
}

// willPublish reports whether g has a queued order to publish it, or a failed order to publish it
// permanently.
func (s *Schedule) willPublish(g idspace.ID) bool {
	if o, ok := s.orders[g]; ok {
		return o != Withdraw
	}
	o, ok := s.failed[g]
	return ok && o.permanent()
}

// BeforePublish must be called before objects are published permanently by a direct call. That call
// is newer than the Schedule's orders, so their withdrawals and expiries must not undo it.
// BeforePublish cancels them, and waits for those that are being executed.
func (s *Schedule) BeforePublish(ctx context.Context, keys []pointers.Key) error {
	return s.override(ctx, keys, func(o Order) bool { return !o.permanent() })
}

// AfterPublish must be called after objects have been published permanently by a direct call. It
// cancels the expiry of those that a concurrent PublishOnce has taken for unpublished.
func (s *Schedule) AfterPublish(ctx context.Context, keys []pointers.Key) error {
	return s.override(ctx, keys, func(o Order) bool { return o == PublishOnce })
}

// BeforeWithdraw is like BeforePublish, for a direct call that withdraws objects.
func (s *Schedule) BeforeWithdraw(ctx context.Context, keys []pointers.Key) error {
	return s.override(ctx, keys, func(o Order) bool { return o != Withdraw })
}

// override cancels the expiries of keys and their conflicting orders.
func (s *Schedule) override(ctx context.Context, keys []pointers.Key, conflicts func(Order) bool) error {
	for {
		executed := s.cancel(keys, conflicts)
		if executed == nil {
			return nil
		}
		select {
		case <-executed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// cancel is one step of override. If a conflicting order is being executed, it returns a channel
// that is closed afterwards.
func (s *Schedule) cancel(keys []pointers.Key, conflicts func(Order) bool) (executed <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := 0; i < len(keys) && s.started; i++ {
		g := keys[i].GUID
		delete(s.expires, g)
		for _, orders := range [...]map[idspace.ID]Order{s.orders, s.failed} {
			if o, ok := orders[g]; ok && conflicts(o) {
				delete(orders, g)
			}
		}
		if o, ok := s.executing[g]; ok && conflicts(o) {
			executed = s.executed
		}
	}
	return executed
}

// HasOnce reports whether an object is currently published by PublishOnce.
func (s *Schedule) HasOnce(g idspace.ID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, has := s.expires[g]
	return has
}

// Retry requeues the failed orders immediately. It returns false if the Schedule has stopped.
func (s *Schedule) Retry() bool {
	return s.change(func() {
		s.retryAt = time.Now()
		s.backoff.Reset()
	})
}

// change calls do under the lock and wakes the goroutine, starting it if necessary. It returns
// false if the Schedule has stopped.
func (s *Schedule) change(do func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.group.Context().Err() != nil {
		return false
	}
	do()
	if !s.started {
		s.started = true
		s.group.Go(func() { s.run(s.group.Context()) })
	}
	s.wake.Notify()
	return true
}

// Clear drops all pending orders to publish, and returns their number.
func (s *Schedule) Clear() (cleared int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, orders := range []map[idspace.ID]Order{s.orders, s.failed} {
		before := len(orders)
		maps.DeleteFunc(orders, func(_ idspace.ID, o Order) bool { return o != Withdraw })
		cleared += before - len(orders)
	}
	return cleared
}

func (s *Schedule) run(ctx context.Context) {
	select {
	case <-s.publisher.node.Ready():
	case <-ctx.Done():
	}
	for ctx.Err() == nil {
		orders, next := s.due(time.Now())
		if len(orders) > 0 {
			s.execute(ctx, orders)
			continue
		}
		later := time.NewTimer(time.Until(next))
		select {
		case <-s.wake:
		case <-later.C:
		case <-ctx.Done():
		}
		later.Stop()
	}
}

// due dequeues up to maxOrders orders that are due at now. It also returns the time of the next
// retry or expiry.
func (s *Schedule) due(now time.Time) (orders map[idspace.ID]Order, next time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	next = now.Add(OnceTTL)
	if len(s.failed) > 0 && !s.retryAt.After(now) {
		maps.Copy(s.orders, s.failed)
		clear(s.failed)
	} else if len(s.failed) > 0 {
		next = s.retryAt
	}
	for g, at := range s.expires { // unordered: every expired object is queued
		if _, other := s.orders[g]; !at.After(now) && !other {
			s.orders[g] = Withdraw
		} else if at.Before(next) {
			next = at
		}
	}
	orders = make(map[idspace.ID]Order)
	for g, o := range s.orders { // unordered: the remaining orders run in the next round
		if len(orders) == maxOrders {
			break
		}
		orders[g] = o
		delete(s.orders, g)
	}
	s.executing, s.executed = orders, make(chan struct{})
	return orders, next
}

// execute runs orders, and keeps the failed ones for a retry.
func (s *Schedule) execute(ctx context.Context, orders map[idspace.ID]Order) {
	byOrder := make(map[Order][]idspace.ID)
	for _, g := range slices.SortedFunc(maps.Keys(orders), idspace.Compare) {
		byOrder[orders[g]] = append(byOrder[orders[g]], g)
	}
	var failed []idspace.ID
	each := func(g idspace.ID, err error) {
		if err != nil {
			failed = append(failed, g)
		}
	}
	publish, once := s.toPublish(byOrder)
	run := func(name string, gs []idspace.ID, op foreach.Operation) error {
		_, err := Observer{Each: each}.Run(ctx, name, ProvidersApp, slices.Values(gs), op)
		return err
	}
	p := s.publisher
	publishErr := run("publish", publish, foreach.Operation{One: p.Publish, Batch: p.PublishBatch, GivesUp: true, Undo: p.UndoPublish})
	if p.cfg.Guests {
		p.AwaitWithdrawals(Keys(ProvidersApp, once))
	}
	onceErr := run("provide", once, p.VolatilePublishOp("provide"))
	withdrawErr := run("unpublish", byOrder[Withdraw], foreach.Operation{One: p.Unpublish, Batch: p.UnpublishBatch})
	s.endRound(orders, failed, cmp.Or(withdrawErr, onceErr, publishErr))
}

// SelfProvides reports whether this node provides an object itself, and not only on behalf of
// guests. The node's own objects are in the journal or in the Schedule.
func (s *Schedule) SelfProvides(ctx context.Context, g idspace.ID) bool {
	return s.HasOnce(g) || s.publisher.IsJournaled(ctx, pointers.Key{GUID: g, App: ProvidersApp})
}

// notProvided returns the objects among gs that the node does not provide itself.
func (s *Schedule) notProvided(gs []idspace.ID) []idspace.ID {
	served, missing := s.publisher.SplitServed(Keys(ProvidersApp, gs))
	for _, key := range served {
		if s.publisher.cfg.Guests && !s.SelfProvides(context.Background(), key.GUID) {
			missing = append(missing, key)
		}
	}
	return GUIDs(missing)
}

// toPublish returns the objects to publish permanently and temporarily, and sets the expiry of the
// temporary ones. Except for PublishAgain, it skips objects that the node already provides
// permanently.
func (s *Schedule) toPublish(byOrder map[Order][]idspace.ID) (publish, once []idspace.ID) {
	missing := make(map[idspace.ID]bool)
	for _, g := range s.notProvided(slices.Concat(byOrder[Publish], byOrder[PublishOnce])) {
		missing[g] = true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	fresh := func(gs []idspace.ID) []idspace.ID {
		return slices.DeleteFunc(slices.Clone(gs), func(g idspace.ID) bool {
			_, once := s.expires[g]
			return !once && !missing[g]
		})
	}
	publish, once = fresh(byOrder[Publish]), fresh(byOrder[PublishOnce])
	for _, g := range slices.Concat(byOrder[Publish], byOrder[PublishAgain], byOrder[Withdraw]) {
		delete(s.expires, g)
	}
	for _, g := range once {
		s.expires[g] = time.Now().Add(OnceTTL)
	}
	return slices.Concat(publish, byOrder[PublishAgain]), once
}

// endRound saves the failed orders for the next retry, unless newer orders replace them.
func (s *Schedule) endRound(orders map[idspace.ID]Order, failed []idspace.ID, cause error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.executing = nil
	close(s.executed)
	if len(failed) == 0 {
		s.backoff.Reset()
		return
	}
	for _, g := range failed {
		other, newer := s.orders[g]
		if newer && other == PublishOnce && orders[g].permanent() {
			delete(s.orders, g) // The failed permanent order outranks a newer temporary one.
			newer = false
		}
		if !newer {
			s.failed[g] = orders[g]
		}
	}
	delay := s.backoff.Next()
	s.retryAt = time.Now().Add(delay)
	if s.group.Context().Err() == nil {
		logger.Warnw("cannot provide or withdraw some keys, will retry",
			"network", s.publisher.node.Network, "keys", len(failed), "again", delay, "error", cause)
	}
}
