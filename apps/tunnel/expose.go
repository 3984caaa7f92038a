package tunnel

import (
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/locate/replicas"
	"github.com/tapestry-dolr/tapestry/service"
)

// Expose makes a TCP server a backend of a service, which is published while one of its backends is
// up. It continues in the background until ctx is done, Unexpose is called or f stops, and then
// closes done. report is called for each change of state.
func (f *Forwarder) Expose(ctx context.Context, spec ExposeSpec, report func(Event)) (done <-chan struct{}, err error) {
	cfg, err := newBackendConfig(spec)
	if err != nil {
		return nil, badRequest(err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.stopped() {
		return nil, tapestry.ErrDraining
	}
	all := f.active()
	all.Expose = append(all.Expose, cfg.ExposeSpec)
	if err := f.checkConflicts(all); err != nil {
		return nil, err
	}
	return f.startBackend(ctx, cfg, report).done, nil
}

// Unexpose stops an exposed service, if there is one, and waits for its connections. If the name
// has had several backends at a time, it is unknown which one is meant. Unexpose then only waits
// for one that is stopping already.
func (f *Forwarder) Unexpose(name string) {
	f.stopBackend(name, func(b *backend) bool { return !b.exposure.shared || b.ctx.Err() != nil })
}

// UnexposeBackend stops a backend that Expose has started, and waits for its connections.
func (f *Forwarder) UnexposeBackend(name, address string) {
	f.stopBackend(name, func(b *backend) bool { return b.address == address && !b.configured })
}

// stopBackend stops the oldest backend of a service that matches.
func (f *Forwarder) stopBackend(name string, matches func(*backend) bool) {
	f.mu.Lock()
	i := slices.IndexFunc(f.backends, func(b *backend) bool { return strings.EqualFold(b.name, name) && matches(b) })
	if i < 0 {
		f.mu.Unlock()
		return
	}
	b := f.backends[i]
	f.mu.Unlock()
	b.cancel()
	<-b.done
}

type backendPicker = replicas.Picker[*backend]

// An exposure is this node's replica of one service. It ends with its last backend.
type exposure struct {
	f       *Forwarder
	name    string
	changed job.Signal
	cancel  context.CancelFunc
	done    chan struct{}

	respondsAfterEOF atomic.Bool // a backend has begun a response after its caller's half-close

	// Forwarder.mu guards these.
	rng       *rand.Rand
	backends  backendPicker // without those that are draining
	shared    bool          // there have been several backends at a time
	published bool
	err       error // why publishing has failed

	// Only run uses these.
	listener *service.Listener // nil while the service is withdrawn
	serving  sync.WaitGroup    // accept loops
}

// attach adds b to the exposure of its name. It requires f.mu.
func (f *Forwarder) attach(b *backend) {
	e := f.exposed[b.name]
	if e == nil {
		ctx, cancel := context.WithCancel(f.running.Context())
		e = &exposure{f: f, name: b.name, changed: job.NewSignal(), cancel: cancel, done: make(chan struct{})}
		e.backends.Policy = replicas.Default
		e.rng = rand.New(rand.NewPCG(rand.Uint64(), 0))
		f.exposed[b.name] = e
		f.metrics.published.WithLabelValues(b.name).Set(0)
		f.running.Go(func() { e.run(ctx) })
	} else {
		e.shared = true
	}
	e.backends.Replicas = append(e.backends.Replicas, b)
	b.exposure = e
}

// detach removes b from its exposure, and ends the exposure if b was the last backend.
func (f *Forwarder) detach(b *backend) (last bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	e := b.exposure
	e.backends.Replicas = without(e.backends.Replicas, b)
	if !slices.ContainsFunc(e.backends.Replicas, func(successor *backend) bool { return successor.address == b.address }) {
		f.metrics.backends.DeleteLabelValues(b.name, b.address)
	}
	if len(e.backends.Replicas) > 0 {
		e.changed.Notify()
		return false
	}
	delete(f.exposed, e.name)
	f.metrics.published.DeleteLabelValues(e.name)
	e.cancel()
	return true
}

func without[T comparable](list []T, element T) []T {
	return slices.DeleteFunc(list, func(e T) bool { return e == element })
}

// run publishes and withdraws the service as its backends change.
func (e *exposure) run(ctx context.Context) {
	defer close(e.done)
	_ = e.f.node.WaitReady(ctx) // update returns the error.
	retries := job.Backoff{Min: minRetryDelay, Max: time.Second}
	for ctx.Err() == nil {
		err := e.update(ctx)
		e.setResult(ctx, err)
		var retry <-chan time.Time
		if err != nil {
			retry = time.After(retries.Next())
		}
		select {
		case <-e.changed:
		case <-retry:
		case <-ctx.Done():
		}
	}
	if e.listener != nil {
		ctx, cancel := e.f.drainContext()
		defer cancel()
		_ = e.listener.Shutdown(ctx) // The backends reset the connections that remain.
	}
	e.serving.Wait()
}

func (e *exposure) update(ctx context.Context) error {
	if e.f.node.State() >= tapestry.StateDraining {
		return tapestry.ErrDraining
	}
	best, grace := e.wanted()
	if ctx.Err() != nil {
		return ctx.Err()
	}
	// The service stays published during the first check of a backend that replaces another.
	if e.listener != nil && best == down {
		e.listener.Close()
		e.listener = nil
	}
	if e.listener != nil {
		e.listener.SetMaxGrace(grace)
	}
	if e.listener != nil || best != up {
		return nil
	}
	return e.listen(ctx, grace)
}

// wanted returns the best health and the longest explicit grace among the backends.
func (e *exposure) wanted() (best backendState, grace time.Duration) {
	e.f.mu.Lock()
	defer e.f.mu.Unlock()
	for _, b := range e.backends.Replicas {
		best = max(best, b.health)
		grace = max(grace, b.config.Load().Grace)
	}
	return best, grace
}

// setResult records the result of update, and makes the backends report it.
func (e *exposure) setResult(ctx context.Context, err error) {
	e.f.mu.Lock()
	defer e.f.mu.Unlock()
	if ctx.Err() != nil {
		return
	}
	e.published = err == nil && e.listener != nil
	e.err = err
	setBool(e.f.metrics.published.WithLabelValues(e.name), e.published)
	for _, b := range e.backends.Replicas {
		b.changed.Notify()
	}
}
