package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/replicas"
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

// A LocalChunk is a chunk that the caller probably has already, for example in an older version of
// the object. Hashing the caller's bytes from Before gives After, which for the last chunk is the
// object's SHA-256. Before need not be trustworthy.
type LocalChunk struct {
	Item   int   `json:"item"` // the index among the items; its Size must be set
	Offset int64 `json:"offset"`
	Before State `json:"before"`
	After  State `json:"after"`
}

// A Download gets objects from a common set of servers.
type Download struct {
	Node Dialer
	// Servers returns the servers, nearest first. It is called again after failures, and should take
	// at most a few seconds. The first call may return only the nearest ones.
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
	// between two calls of Download.Servers, after the second.
	retryDelay = time.Second
)

// policy determines which servers are used together, and when one that has failed is tried again.
var policy = replicas.Policy{
	NearFactor: 2, NearSlack: 10 * time.Millisecond,
	MinEjection: retryDelay, MaxEjection: retryDelay,
}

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
	r := &run{Download: d, scheduler: newScheduler(ctx, newQueue(items))}
	r.check = r.chooseServers
	r.write = func(item int, c *chunk) error { return d.Write(Chunk{item, c.Checkpoint, c.data}) }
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
	*scheduler
	servers []*server
	located time.Time // of the last call of Servers
	lookups int       // number of such calls
}

// chooseServers starts to use more servers if needed. It returns an error if none is left.
func (r *run) chooseServers() error {
	stuck := time.Since(r.progress) > stallTimeout
	mayLocate := r.lookups == 1 || time.Since(r.located) >= retryDelay
	if (len(r.sources) == 0 || stuck) && mayLocate {
		r.locate()
	}
	if len(r.sources) == 0 {
		if err := r.exhausted(); err != nil {
			return err
		}
	}
	for _, s := range replicas.Healthy(r.servers, time.Now()) {
		switch {
		case s.source != nil: // It is in use.
		case len(r.sources) == 0, len(r.sources) < maxSources && s.Measured && s.RTT <= policy.NearLimit(r.sources[0].server.RTT):
			r.connect(s)
		case stuck && len(r.sources) < maxSourcesIfStuck:
			r.connect(s)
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
			r.servers = append(r.servers, &server{Replica: found, received: r.Received})
		}
	}
	r.located = time.Now()
	r.lookups++
}

// exhausted returns an error if there is no point in trying the servers again.
func (r *run) exhausted() error {
	var errs []error
	retry, unsupported := false, false
	for _, s := range r.servers {
		if s.err == nil || errors.Is(s.err, errStreamLimit) {
			return nil
		}
		errs = append(errs, fmt.Errorf("server %v: %w", s.ID, s.err))
		retry = retry || !s.Banned()
		unsupported = unsupported || errors.Is(s.err, ErrUnsupported)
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

// errStreamLimit is the error of a server for which the download has not yet waited.
var errStreamLimit = fmt.Errorf("%w: too many open streams", tapestry.ErrBusy)

// connect starts to use a server. It waits for room for a stream only after all servers have been
// tried.
func (r *run) connect(s *server) {
	to, g := s.Peer, r.queue.items[0].GUID
	wait := !slices.ContainsFunc(r.servers, func(other *server) bool { return other.err == nil })
	r.use(s, func(ctx context.Context) (Conn, error) {
		if !wait {
			ctx = job.WithoutQueuing(ctx)
		}
		stream, err := r.Node.OpenStreamTo(ctx, to, g, App)
		if !wait && errors.Is(err, tapestry.ErrBusy) {
			err = errStreamLimit
		}
		return streamConn{stream}, err
	})
}
