package transfer

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/replicas"
)

// A scheduler keeps the windows of its sources full, and writes the chunks in the queue's order. It
// belongs to one goroutine.
type scheduler struct {
	ctx    context.Context
	jobs   sync.WaitGroup
	events chan event
	queue  *queue
	// check is called every tick and after the loss of a source. It may add and drop sources.
	check func() error
	write func(item int, c *chunk) error

	sources   []*source
	progress  time.Time // when a chunk was last written, or a server was added for lack of one
	lastWrite time.Time // when a chunk was last written
}

func newScheduler(ctx context.Context, q *queue) *scheduler {
	return &scheduler{ctx: ctx, queue: q, events: make(chan event, 256), progress: time.Now()}
}

// use starts to download from a server.
func (r *scheduler) use(s *server, dial func(context.Context) (Conn, error)) {
	ctx, stop := context.WithCancel(r.ctx)
	src := &source{server: s, stop: stop, requests: make(chan *task, maxRequests), window: minWindow}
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
			r.queue.assign(s)
		}
		before := len(r.sources)
		select {
		case e := <-r.events:
			for r.handle(e); len(r.events) > 0; {
				r.handle(<-r.events)
			}
			check = false
		case <-ticker.C:
			check = true
		case <-r.ctx.Done():
			return context.Cause(r.ctx)
		}
		if err := r.commit(); err != nil {
			return err
		}
		check = check || len(r.sources) < before
	}
	return nil
}

func (r *scheduler) handle(e event) {
	s := e.source
	switch {
	case s.server.source != s: // It has been dropped.
	case e.task == nil && e.err == nil:
		s.open = true
	case e.task == nil, e.err != nil && len(r.queue.items) == 1:
		r.drop(s.server, e.err)
	case e.err != nil:
		r.queue.notAt(s, e.task)
	default:
		e.chunk.from = s.server
		r.queue.received(s, e.task, e.chunk)
	}
}

// commit writes the chunks that can now be verified.
func (r *scheduler) commit() error {
	r.queue.skipMissing(r.sources)
	for {
		item, c, ok := r.queue.pop()
		switch {
		case c == nil:
			return nil
		case !ok:
			r.drop(c.from, ErrCorrupt)
			continue
		}
		err := r.write(item, c)
		if putBuffer(c.data); err != nil {
			return err
		}
		c.from.sent += int64(len(c.data))
		r.progress = time.Now()
		r.lastWrite = r.progress
	}
}

// drop stops using a server. It is tried again later if the cause may be the network.
func (r *scheduler) drop(s *server, err error) {
	s.err = err
	outcome := replicas.Failure
	refuses := errors.Is(err, ErrUnsupported) || errors.As(err, new(missingError)) // So does one that is restarting.
	if refuses && s.sent == 0 || errors.Is(err, ErrCorrupt) || errors.Is(err, tapestry.ErrClosed) ||
		errors.As(err, new(*tapestry.RelayLimitError)) {
		outcome = replicas.Fatal
	}
	policy.Report(&s.State, time.Now(), outcome)
	if s.source != nil {
		s.source.stop()
		r.sources = slices.DeleteFunc(r.sources, func(o *source) bool { return o == s.source })
	}
	r.queue.release(s, errors.Is(err, ErrCorrupt))
	s.source = nil
	if s.dropped != nil {
		s.dropped(err)
	}
}
