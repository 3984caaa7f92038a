package publisher

import (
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

// Schedule publishes and withdraws objects in the background, and repeats what fails. It has one
// goroutine, from the first order until it is stopped.
type Schedule struct {
	group   *job.Group
	node    ScheduleNode
	network string
	ready   <-chan struct{}
	once    time.Duration
	wake    job.Signal

	mu      sync.Mutex
	begun   bool
	orders  map[idspace.ID]Order
	failed  map[idspace.ID]Order // become orders again at retry
	retry   time.Time
	backoff job.Backoff
	expires map[idspace.ID]time.Time // of objects that are published once
}

// ScheduleNode is what a Schedule needs of its node. Its methods call each with the result for each
// object.
type ScheduleNode interface {
	// NotProvided lists those of gs that the node does not publish, or publishes only for others. It
	// may call HasOnce.
	NotProvided(gs []idspace.ID) []idspace.ID
	// Provide publishes objects, Withdraw withdraws them. Both are written down.
	Provide(ctx context.Context, gs []idspace.ID, each func(idspace.ID, error)) error
	Withdraw(ctx context.Context, gs []idspace.ID, each func(idspace.ID, error)) error
	// ProvideVolatile publishes objects without writing them down.
	ProvideVolatile(ctx context.Context, gs []idspace.ID, each func(idspace.ID, error)) error
}

// Order is what is to be done with an object.
type Order uint8

// The orders.
const (
	Publish      Order = iota // unless it is published
	PublishAgain              // even if it is
	PublishOnce               // for a while, or until the node ends
	Withdraw
)

// forGood reports whether an object is to be published until it is taken back.
func (o Order) forGood() bool { return o == Publish || o == PublishAgain }

// maxOrders is how many orders are carried out at once.
const maxOrders = 2 * foreach.BatchSize

// NewSchedule returns the schedule of a node. PublishOnce publishes for the duration once.
func NewSchedule(n ScheduleNode, network string, once time.Duration, ready <-chan struct{}) *Schedule {
	return &Schedule{
		group: job.NewGroup(), node: n, network: network, ready: ready,
		once: once, wake: job.NewSignal(), backoff: foreach.NewBackoff(),
		orders: make(map[idspace.ID]Order), failed: make(map[idspace.ID]Order), expires: make(map[idspace.ID]time.Time),
	}
}

// Stop stops the Schedule and waits for its goroutine. Published objects stay published.
func (s *Schedule) Stop() { s.group.Stop() }

// Add notes what is to be done with objects. A new order replaces an older one. It reports false if
// the schedule has been stopped.
func (s *Schedule) Add(o Order, gs []idspace.ID) bool {
	return s.change(func() {
		for _, g := range gs {
			if o == PublishOnce && s.willPublish(g) {
				continue // it will be published for longer
			}
			delete(s.failed, g)
			s.orders[g] = o
		}
	})
}

// willPublish reports whether there is an order to publish an object, be it one that has failed for
// now.
func (s *Schedule) willPublish(g idspace.ID) bool {
	if o, ok := s.orders[g]; ok {
		return o != Withdraw
	}
	o, ok := s.failed[g]
	return ok && o.forGood()
}

// Keep notes that objects are published for longer than PublishOnce would.
func (s *Schedule) Keep(keys []pointers.Key) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := 0; i < len(keys) && len(s.expires) > 0; i++ {
		delete(s.expires, keys[i].GUID)
	}
}

// HasOnce reports whether an object is published for a while.
func (s *Schedule) HasOnce(g idspace.ID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, has := s.expires[g]
	return has
}

// Retry tries again now what has failed. It reports false if the schedule has been stopped.
func (s *Schedule) Retry() bool {
	return s.change(func() {
		s.retry = time.Now()
		s.backoff.Reset()
	})
}

// change changes the orders and wakes the goroutine.
func (s *Schedule) change(do func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.group.Context().Err() != nil {
		return false
	}
	do()
	if !s.begun {
		s.begun = true
		s.group.Go(func() { s.run(s.group.Context()) })
	}
	s.wake.Notify()
	return true
}

// Clear drops all orders to publish, and returns how many there were.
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
	case <-s.ready:
	case <-ctx.Done():
	}
	for ctx.Err() == nil {
		orders, next := s.due(time.Now())
		if len(orders) > 0 {
			s.carryOut(ctx, orders)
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

// due takes out the orders that are due now. If there are none, it returns when to look again.
func (s *Schedule) due(now time.Time) (orders map[idspace.ID]Order, next time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	next = now.Add(s.once)
	if len(s.failed) > 0 && !s.retry.After(now) {
		maps.Copy(s.orders, s.failed)
		clear(s.failed)
	} else if len(s.failed) > 0 {
		next = s.retry
	}
	for g, at := range s.expires { // unordered: all that are due are taken
		if _, other := s.orders[g]; !at.After(now) && !other {
			s.orders[g] = Withdraw
		} else if at.Before(next) {
			next = at
		}
	}
	orders = make(map[idspace.ID]Order)
	for g, o := range s.orders { // unordered: the others come next
		if len(orders) == maxOrders {
			break
		}
		orders[g] = o
		delete(s.orders, g)
	}
	return orders, next
}

// carryOut carries orders out, and keeps those that fail for later.
func (s *Schedule) carryOut(ctx context.Context, orders map[idspace.ID]Order) {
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
	err := s.node.Provide(ctx, publish, each)
	if e := s.node.ProvideVolatile(ctx, once, each); e != nil {
		err = e
	}
	if e := s.node.Withdraw(ctx, byOrder[Withdraw], each); e != nil {
		err = e
	}
	s.keepFailed(orders, failed, err)
}

// toPublish lists the objects to publish for good and for a while, and notes when the latter
// expire. It leaves out what the node provides already, unless that is only for a while.
func (s *Schedule) toPublish(byOrder map[Order][]idspace.ID) (publish, once []idspace.ID) {
	missing := make(map[idspace.ID]bool)
	for _, g := range s.node.NotProvided(slices.Concat(byOrder[Publish], byOrder[PublishOnce])) {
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
		s.expires[g] = time.Now().Add(s.once)
	}
	return slices.Concat(publish, byOrder[PublishAgain]), once
}

// keepFailed keeps failed orders until the next retry, unless there are newer ones.
func (s *Schedule) keepFailed(orders map[idspace.ID]Order, failed []idspace.ID, why error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(failed) == 0 {
		s.backoff.Reset()
		return
	}
	for _, g := range failed {
		other, newer := s.orders[g]
		if newer && other == PublishOnce && orders[g].forGood() {
			delete(s.orders, g) // the one that has failed is for longer
			newer = false
		}
		if !newer {
			s.failed[g] = orders[g]
		}
	}
	pause := s.backoff.Next()
	s.retry = time.Now().Add(pause)
	if s.group.Context().Err() == nil {
		logger.Warnw("keys are still to be provided, or taken back",
			"network", s.network, "keys", len(failed), "again", pause, "error", why)
	}
}
