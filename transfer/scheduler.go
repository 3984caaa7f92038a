package transfer

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/locate/replicas"
)

// A scheduler keeps the windows of its sources full, and writes the chunks in the queue's order. It
// belongs to one goroutine.
type scheduler struct {
	ctx    context.Context
	jobs   sync.WaitGroup
	events chan event
	queue  *queue
	// check is called every tick, after a failure, and after a signal on wake. It may add and drop
	// sources.
	check func() error
	wake  job.Signal
	write func(item int, c *chunk) error

	sources   []*source
	lastWrite time.Time // when a chunk was last written
}

func newScheduler(ctx context.Context, q *queue) *scheduler {
	return &scheduler{ctx: ctx, queue: q, events: make(chan event, 256), wake: job.NewSignal()}
}

// use starts to download from a server.
func (r *scheduler) use(s *server, dial func(context.Context) (Conn, error)) {
	ctx, stop := context.WithCancel(r.ctx)
	src := &source{server: s, stop: stop, requests: make(chan *task, maxRequests), window: minWindow, began: time.Now()}
	s.source, r.sources = src, append(r.sources, src)
	r.jobs.Go(func() { src.run(ctx, dial, r.events) })
}

func (r *scheduler) loop() error {
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	for check := true; !r.queue.done(); {
		if check {
			if err := r.check(); err != nil {
				return err
			}
			if r.queue.done() {
				break
			}
		}
		for _, s := range r.sources {
			r.queue.assign(s, r.sources)
		}
		check = !r.queue.ready() && r.await(ticker.C)
		if r.ctx.Err() != nil {
			return context.Cause(r.ctx)
		}
		if err := r.commit(); err != nil {
			return err
		}
	}
	return nil
}

// await handles the next events, and reports whether check is due.
func (r *scheduler) await(ticks <-chan time.Time) (check bool) {
	began := time.Now()
	select {
	case e := <-r.events:
		r.addWait(time.Since(began))
		r.handle(e)
		for len(r.events) > 0 {
			r.handle(<-r.events)
		}
		return false
	case <-ticks:
		r.addWait(time.Since(began))
		r.sample()
	case <-r.wake:
		r.addWait(time.Since(began))
	case <-r.ctx.Done():
	}
	return true
}

// addWait charges time to the sources that owe a response.
func (r *scheduler) addWait(d time.Duration) {
	for _, s := range r.sources {
		if s.inFlight > 0 {
			s.waited += d
		}
	}
}

func (r *scheduler) sample() {
	for _, s := range r.sources {
		s.meter.sample(s.waited)
		s.waited = 0
	}
}

func (r *scheduler) handle(e event) {
	s := e.source
	switch {
	case s.server.source != s: // It has been dropped.
	case e.task == nil && e.err == nil:
		s.open = true
	case e.err == nil:
		s.failing = time.Time{}
		e.chunk.from = s.server
		r.queue.received(s, e.task, e.chunk)
		if e.chunk.patched && s.prefiller.failed.Load() {
			r.queue.discardPatches(e.task)
		}
	case e.task != nil && errors.As(e.err, new(missingError)) && (len(r.queue.items) > 1 || s.member):
		r.queue.notAt(s, e.task)
		r.wake.Notify()
	case e.task != nil && errors.Is(e.err, ErrCorrupt):
		r.blame(s.server, e.task.item)
		r.disconnect(s.server)
	default:
		r.drop(s.server, e.err)
	}
}

// commit writes the chunks that can now be verified.
func (r *scheduler) commit() error {
	for {
		item, c, ok := r.queue.pop()
		switch {
		case c == nil:
			return nil
		case !ok && c.from == nil:
			r.queue.discardFirst()
			continue
		case !ok && c.patched:
			c.from.prefiller.failed.Store(true)
			r.queue.discardPatches(r.queue.tasks...)
			continue
		case !ok:
			r.blame(c.from, item)
			continue
		}
		err := r.write(item, c)
		putBuffer(c.data)
		if err != nil {
			return err
		}
		if c.from != nil {
			c.from.sent += int64(len(c.data))
		}
		r.lastWrite = time.Now()
	}
}

// blame records that s has sent wrong bytes of an item. A server remains the last resort for other
// items, because one damaged file says little about the rest.
func (r *scheduler) blame(s *server, item int) {
	if s.damaged == nil {
		s.damaged = map[int]bool{}
	}
	s.damaged[item] = true
	if len(r.queue.items) == 1 || s.member {
		r.drop(s, ErrCorrupt)
		return
	}
	if s.source != nil {
		s.source.role = spare
	}
	r.queue.discardDamaged(s)
	r.wake.Notify()
}

// drop stops using a server that has failed. It is tried again later if the cause may be the
// network.
func (r *scheduler) drop(s *server, err error) {
	logger.Debugw("dropped a source", "peer", s.Peer.ID, "error", err)
	s.err = err
	s.failures++
	if s.failing.IsZero() {
		s.failing = time.Now()
	}
	outcome := replicas.Failure
	refuses := errors.Is(err, ErrUnsupported) || errors.As(err, new(missingError)) // So does one that is restarting.
	alwaysRefused := refuses && s.sent == 0
	permanent := errors.Is(err, ErrCorrupt) || errors.Is(err, tapestry.ErrClosed) ||
		errors.As(err, new(*tapestry.RelayLimitError))
	if alwaysRefused || permanent {
		outcome = replicas.Fatal
	}
	policy.Report(&s.State, time.Now(), outcome)
	r.disconnect(s)
	if s.dropped != nil {
		s.dropped(err)
	}
}

// disconnect closes the stream to a server, if there is one.
func (r *scheduler) disconnect(s *server) {
	if s.source != nil {
		s.source.stop()
		r.sources = slices.DeleteFunc(r.sources, func(o *source) bool { return o == s.source })
	}
	r.queue.release(s)
	s.source = nil
	r.wake.Notify()
}
