package watch

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

const (
	// renewInterval is the mean time between renewals of a subscription.
	renewInterval = 30 * time.Second
	// subscribeTimeout bounds one attempt to subscribe.
	subscribeTimeout = 5 * time.Second
	// pollInterval is the mean time between lookups without a notification. fastPollInterval replaces
	// it if the last lookup failed, or if too few roots have accepted the subscription.
	pollInterval     = time.Minute
	fastPollInterval = 5 * time.Second
	// storePollInterval replaces both while a server has stores, whose health no root knows of.
	storePollInterval = 2 * time.Second
	// lookupInterval is the minimum time between two lookups.
	lookupInterval = 100 * time.Millisecond
	// confirmDelay is the time until a lookup is repeated after a notification. The first one may have
	// been answered by roots that lacked the change, and that send no notifications.
	confirmDelay = 500 * time.Millisecond
	// slowLookup is the age at which a notification interrupts a lookup, which is probably waiting
	// for a failed root.
	slowLookup = 500 * time.Millisecond
)

// errStores is part of the error of a Lookup that has met a server with stores.
var errStores = errors.New("a server has stores")

type watch struct {
	request
	internal bool // not charged to the application
	changed  job.Signal
	roots    []rootState // by salt
}

type rootState struct {
	id    idspace.ID // the node that has accepted the subscription, or zero; guarded by Service.mu
	renew job.Signal
}

// A Lookup looks the watched object up. It returns nil if the result was definite and complete. ctx
// is canceled if the result is no longer wanted.
type Lookup func(ctx context.Context) error

// Watch calls lookup immediately, and again whenever the servers of the object may have changed. It
// returns nil when ctx is done, or an error when the service stops.
func (s *Service) Watch(ctx context.Context, object pointers.Key, lookup Lookup) error {
	w := &watch{request: request{rand.Uint64(), object}, changed: job.NewSignal(), roots: make([]rootState, s.node.Roots)}
	for salt := range w.roots {
		w.roots[salt].renew = job.NewSignal()
	}
	w.internal = isInternal(object) || job.IsInternal(ctx)
	if !w.internal {
		if !s.appQuota.TryAcquire(1) {
			return fmt.Errorf("%w: this node has reached its limit of %d watches", overlay.ErrBusy, MaxWatches)
		}
		defer s.appQuota.Release(1)
	}
	s.add(w)
	defer s.remove(w)
	var renewing sync.WaitGroup
	defer renewing.Wait()
	running, cancel := job.WithCancelOf(ctx, s.group.Context())
	defer cancel()
	renewing.Go(func() { s.subscribeAtRoots(running, w) })
	s.follow(running, w, lookup)
	if ctx.Err() != nil {
		return nil
	}
	return s.node.StopError()
}

// subscribeAtRoots maintains the subscriptions of a watch until ctx is done.
func (s *Service) subscribeAtRoots(ctx context.Context, w *watch) {
	if !s.group.Enter() {
		return
	}
	defer s.group.Leave()
	if w.internal {
		if s.internalQuota.Acquire(ctx, 1) != nil {
			return
		}
		defer s.internalQuota.Release(1)
	}
	var roots sync.WaitGroup
	for salt := range w.roots {
		roots.Go(func() { s.keepSubscribed(ctx, w, salt) })
	}
	roots.Wait()
}

func (s *Service) add(w *watch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.watches[w.token] = w
}

func (s *Service) remove(w *watch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.watches, w.token)
}

// follow runs the lookups of a watch until ctx is done.
func (s *Service) follow(ctx context.Context, w *watch, lookup Lookup) {
	notified := false
	// A list can stay incomplete permanently, so those retries slow down.
	retries := job.Backoff{Min: confirmDelay, Max: pollInterval}
	for ctx.Err() == nil {
		interrupted, err := w.interruptible(ctx, lookup)
		if interrupted { // Not twice in a row, or frequent changes could prevent any result.
			err = lookup(ctx)
		}
		job.Sleep(ctx, lookupInterval)
		incomplete := errors.Is(err, overlay.ErrIncomplete)
		delay := job.Jitter(pollInterval)
		switch covered, complete := s.coverage(w); {
		case notified && !complete:
			delay = confirmDelay
		case errors.Is(err, errStores):
			delay = job.Jitter(storePollInterval)
		case err != nil && !incomplete, !covered:
			delay = job.Jitter(fastPollInterval)
		}
		if incomplete {
			delay = min(delay, job.Jitter(retries.Next()))
		} else {
			retries.Reset()
		}
		select {
		case <-w.changed:
			notified = true
		case <-time.After(delay):
			notified = false
		case <-ctx.Done():
		}
	}
}

// interruptible calls lookup, and cancels it if it is slow and a notification arrives.
func (w *watch) interruptible(ctx context.Context, lookup Lookup) (interrupted bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	var waiting sync.WaitGroup
	waiting.Go(func() {
		if !job.Sleep(ctx, slowLookup) {
			return
		}
		select {
		case <-w.changed:
			interrupted = true
			cancel()
		case <-ctx.Done():
		}
	})
	err = lookup(ctx)
	cancel()
	waiting.Wait()
	return interrupted, err
}

// coverage reports whether enough roots have accepted the subscription to report every change, and
// whether all have.
func (s *Service) coverage(w *watch) (covered, complete bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	count := 0
	for _, root := range w.roots {
		if !root.id.IsZero() {
			count++
		}
	}
	return count >= s.node.ReadQuorum(), count == s.node.Roots
}

// keepSubscribed maintains the subscription at one root. A digest that differs from the previous
// one counts as a notification, which covers the time before the subscription and lost messages.
func (s *Service) keepSubscribed(ctx context.Context, w *watch, salt int) {
	var previous string
	backoff := job.Backoff{Min: 200 * time.Millisecond, Max: renewInterval}
	for ctx.Err() == nil {
		attempt, cancel := context.WithTimeout(ctx, subscribeTimeout)
		d, err := s.node.Query(attempt, s.keyOf(w.object, salt), SubscribeApp, w.encode())
		cancel()
		delay := renewInterval
		if err == nil {
			backoff.Reset()
		} else {
			d = overlay.Delivery{}
			delay = backoff.Next()
		}
		s.mu.Lock()
		w.roots[salt].id = d.Replica.ID
		s.mu.Unlock()
		if string(d.Reply) != previous {
			previous = string(d.Reply)
			w.changed.Notify()
		}
		job.Sleep(ctx, lookupInterval)
		select {
		case <-w.roots[salt].renew:
		case <-time.After(job.Jitter(delay)):
		case <-ctx.Done():
		}
	}
}

// handleNotify handles a message for NotifyApp.
func (s *Service) handleNotify(_ context.Context, in overlay.Inbound) ([]byte, error) {
	n, err := decodeNotification(in.Payload)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	w := s.watches[n.token]
	if w == nil || int(n.salt) >= len(w.roots) {
		return nil, nil
	}
	w.changed.Notify()
	for salt := range w.roots {
		if n.renewAll || (n.moved && salt == int(n.salt)) {
			w.roots[salt].renew.Notify()
		}
	}
	return []byte{1}, nil
}
