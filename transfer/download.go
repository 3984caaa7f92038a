package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
)

// ErrUnsupported means that a server has no [Server], for example because it runs an older release.
var ErrUnsupported = errors.New("it does not support chunked transfer")

// A Dialer opens streams. A *tapestry.Node is one.
type Dialer interface {
	OpenStreamTo(ctx context.Context, node peer.AddrInfo, g tapestry.GUID, app tapestry.AppID) (network.Stream, error)
}

// An Item is an object to download, and where to resume.
type Item struct {
	GUID tapestry.GUID `json:"guid"`
	Checkpoint
}

// A Chunk is a verified part of an item. It begins at Offset, so the chunk at 0 completes the item.
type Chunk struct {
	Item int // the index among the items
	Checkpoint
	Data []byte
}

// A Download gets objects from a common set of servers.
type Download struct {
	Node Dialer
	// Servers returns the servers, nearest first. It is called again after failures, and should take
	// at most a few seconds.
	Servers func(context.Context) []tapestry.Replica
	// Write is called with one chunk at a time: item after item, each from its end to its start. It
	// must not retain Data. An error ends the download.
	Write func(Chunk) error
	// Received, if not nil, is called concurrently whenever bytes of a chunk arrive, before they are
	// verified.
	Received func(bytes int)
}

// A Result describes a download.
type Result struct {
	From    tapestry.Replica // the server that has sent the most
	Bytes   int64            // passed to Write
	Missing []int            // the items that the servers in use do not have, if there are several items
}

const (
	// maxSources is the number of servers that are used at once, and maxSourcesIfStuck the number
	// if no chunk has arrived for stallTimeout.
	maxSources        = 3
	maxSourcesIfStuck = 8
	// maxServers is the number of servers that a download remembers.
	maxServers = 64
	// retryTimeout is how long a download that has made progress tries to reach a server again.
	retryTimeout = time.Minute
	// retryDelay is the pause before a server that has failed is tried again, and the least time
	// between two calls of Download.Servers.
	retryDelay = time.Second
	// tick is how often a download checks for slow servers.
	tick = 250 * time.Millisecond
)

// Run downloads the items. It uses up to three servers that are about equally near, and replaces
// those that fail, lie or stall. It holds at most about 50 MiB in memory. Once a chunk has arrived,
// it outlasts an outage of up to a minute.
func (d *Download) Run(ctx context.Context, items []Item) (Result, error) {
	for _, item := range items {
		if !item.Valid() {
			return Result{}, fmt.Errorf("object %v: invalid checkpoint", item.GUID)
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	r := &run{Download: d, ctx: ctx, queue: newQueue(items), events: make(chan event, 256), progress: time.Now()}
	defer r.jobs.Wait()
	defer cancel()
	err := r.loop()
	result := Result{Missing: r.queue.missing}
	var most int64 = -1
	for _, s := range r.servers {
		if result.Bytes += s.sent; s.sent > most {
			result.From, most = s.Replica, s.sent
		}
	}
	return result, err
}

// A run is the state of one call of Run. It belongs to one goroutine.
type run struct {
	*Download
	ctx    context.Context
	jobs   sync.WaitGroup
	events chan event
	queue  *queue

	servers   []*server
	sources   []*source
	located   time.Time // of the last call of Servers
	progress  time.Time // when a chunk was last written, or a server was added for lack of one
	lastWrite time.Time // when a chunk was last written
}

func (r *run) loop() error {
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	for check := true; !r.queue.done(); {
		if check {
			if err := r.chooseServers(); err != nil {
				return err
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

func (r *run) handle(e event) {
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
func (r *run) commit() error {
	r.queue.skipMissing(r.sources)
	for {
		item, c, ok := r.queue.pop()
		switch {
		case c == nil:
			return nil
		case !ok:
			r.drop(c.from, errWrong)
			continue
		}
		err := r.Write(Chunk{item, c.Checkpoint, c.data})
		if putBuffer(c.data); err != nil {
			return err
		}
		c.from.sent += int64(len(c.data))
		r.progress = time.Now()
		r.lastWrite = r.progress
	}
}

// drop stops using a server. It is tried again later if the cause may be the network.
func (r *run) drop(s *server, err error) {
	s.err, s.retryAt = err, time.Now().Add(retryDelay)
	refuses := errors.Is(err, ErrUnsupported) || errors.As(err, new(missingError)) // So does one that is restarting.
	s.excluded = refuses && s.sent == 0 || errors.Is(err, errWrong) || errors.Is(err, tapestry.ErrClosed) ||
		errors.As(err, new(*tapestry.RelayLimitError))
	if s.source != nil {
		s.source.stop()
		r.sources = slices.DeleteFunc(r.sources, func(o *source) bool { return o == s.source })
	}
	r.queue.release(s, errors.Is(err, errWrong))
	s.source = nil
}

// chooseServers starts to use more servers if needed. It returns an error if none is left.
func (r *run) chooseServers() error {
	stuck := time.Since(r.progress) > stallTimeout
	if (len(r.sources) == 0 || stuck) && time.Since(r.located) >= retryDelay {
		r.locate()
	}
	if len(r.sources) == 0 {
		if err := r.exhausted(); err != nil {
			return err
		}
	}
	// Servers that have not failed come first, so that a failing one cannot keep them out.
	candidates := slices.DeleteFunc(slices.Clone(r.servers), func(s *server) bool {
		return s.source != nil || s.excluded || time.Now().Before(s.retryAt)
	})
	slices.SortStableFunc(candidates, func(a, b *server) int { return a.retryAt.Compare(b.retryAt) })
	for _, s := range candidates {
		switch {
		case len(r.sources) == 0, len(r.sources) < maxSources && s.Measured && s.RTT <= 2*r.sources[0].server.RTT+10*time.Millisecond:
			r.use(s)
		case stuck && len(r.sources) < maxSourcesIfStuck:
			r.use(s)
			stuck = false
		}
	}
	if time.Since(r.progress) > stallTimeout {
		r.progress = time.Now()
	}
	return nil
}

func (r *run) locate() {
	for _, found := range r.Servers(r.ctx) {
		i := slices.IndexFunc(r.servers, func(s *server) bool { return s.ID == found.ID })
		if i >= 0 {
			r.servers[i].Replica = found
		} else if len(r.servers) < maxServers {
			r.servers = append(r.servers, &server{Replica: found})
		}
	}
	r.located = time.Now()
}

// exhausted returns an error if there is no point in trying the servers again.
func (r *run) exhausted() error {
	var errs []error
	retry, unsupported := false, false
	for _, s := range r.servers {
		if s.err == nil {
			return nil
		}
		errs = append(errs, fmt.Errorf("server %v: %w", s.ID, s.err))
		retry, unsupported = retry || !s.excluded, unsupported || errors.Is(s.err, ErrUnsupported)
	}
	switch {
	case retry && time.Since(r.lastWrite) < retryTimeout:
		return nil
	case len(errs) == 0:
		return fmt.Errorf("no server: %w", tapestry.ErrUnknown)
	case unsupported:
		return errors.Join(errs...)
	}
	return errors.Join(errs[:min(len(errs), maxSources)]...)
}

func (r *run) use(s *server) {
	ctx, stop := context.WithCancel(r.ctx)
	src, to := &source{server: s, stop: stop, requests: make(chan *task, maxRequests), window: minWindow}, s.Replica
	s.source, r.sources = src, append(r.sources, src)
	g := r.queue.items[0].GUID
	r.jobs.Go(func() { src.run(ctx, r.Download, to, g, r.events) })
}
