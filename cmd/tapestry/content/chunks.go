package content

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/transfer"
)

var _ transfer.Store = (*Shelf)(nil)

// OpenObject implements transfer.Store.
func (s *Shelf) OpenObject(ctx context.Context, g tapestry.GUID) (o transfer.Object, err error) {
	err = s.first(g, func(i Item) error {
		states, err := i.states.get(ctx, i)
		if err != nil {
			return err
		}
		f, err := i.Open(ctx)
		if err != nil {
			return err
		}
		data, ok := f.(interface {
			io.ReaderAt
			io.Closer
		})
		if !ok {
			return errors.Join(errors.New("the file has no random access"), f.Close())
		}
		o = transfer.Object{Data: data, Size: i.Size, States: states}
		return nil
	})
	return o, err
}

// states caches the hash states of a file. They are not persisted, so the first download after a
// restart reads the file once more.
type states struct {
	known   atomic.Pointer[[]transfer.State]
	reading singleflight.Group // continues if its callers give up, so that the next one has the result
}

func (s *states) get(ctx context.Context, i Item) ([]transfer.State, error) {
	if s == nil {
		return nil, nil
	}
	if known := s.known.Load(); known != nil {
		return *known, nil
	}
	if err := i.Check(); err != nil {
		return nil, err
	}
	select {
	case done := <-s.reading.DoChan("", func() (any, error) { return nil, s.read(i) }):
		if done.Err != nil {
			return nil, done.Err
		}
		return *s.known.Load(), nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (s *states) read(i Item) error {
	now, err := Hash(i.from, i.Name)
	if err != nil {
		return err
	}
	if i.hashed.set(now.Changed(), now.GUID == i.GUID); now.GUID != i.GUID {
		return errChanged
	}
	s.known.Store(now.states.known.Load())
	return nil
}

// A ChunkSink is a Sink that also accepts verified chunks out of order. Fetch then downloads a
// large file with package transfer, unless its servers are too old for that. Otherwise it writes
// the whole file in order, from its start.
type ChunkSink interface {
	Sink
	// Checkpoint returns where to resume.
	Checkpoint() transfer.Checkpoint
	WriteChunk(transfer.Chunk) error
	// Received reports bytes that have arrived, but are not verified yet. It is called concurrently.
	Received(bytes int)
	// CheckClaim returns an error if the sink does not accept that many unverified bytes. Fetch then
	// tries another server.
	CheckClaim(size int64) error
}

// A DownloadSink is a ChunkSink that sets the optional fields of its download.
type DownloadSink interface {
	ChunkSink
	Configure(*transfer.Download)
}

// Servers returns the servers of the file g, nearest first. The list is empty if the lookup fails.
func Servers(ctx context.Context, n Overlay, g tapestry.GUID) []tapestry.Replica {
	return serversWithin(ctx, n, g, 0)
}

// LocalServersFirst returns a function like Servers. Its first call does not wait for distant
// servers if there are local ones.
func LocalServersFirst(n Overlay, g tapestry.GUID) func(context.Context) []tapestry.Replica {
	called := false
	return func(ctx context.Context) []tapestry.Replica {
		if called {
			return Servers(ctx, n, g)
		}
		called = true
		return serversWithin(ctx, n, g, 2) // Equally near servers may still be answering their probes.
	}
}

// serversWithin ends its lookup rtts round trips after the first server, unless rtts is 0.
func serversWithin(ctx context.Context, n Overlay, g tapestry.GUID, rtts int) []tapestry.Replica {
	const limit = 16
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	search := func(ctx context.Context) iter.Seq2[tapestry.Replica, error] {
		return n.LocateObject(ctx, g, App, tapestry.Limit(limit))
	}
	all, _ := job.CollectFirst(ctx, search, func(r tapestry.Replica) time.Duration { return time.Duration(rtts) * r.RTT })
	return all
}

// errInterrupted marks the failure of a chunked download, which has done its own retries.
var errInterrupted = errors.New("the download was interrupted")

// canChunk reports whether the node and the sink support package transfer.
func (f *fetch) canChunk() bool {
	_, isChunkSink := f.sink.(ChunkSink)
	_, isDialer := f.n.(transfer.Dialer)
	return isChunkSink && isDialer
}

// chunked downloads the file with package transfer, which tries all servers. got.From, if set, is
// one of them. It returns false if the caller should use a plain stream instead, because a server
// runs an older release.
func (f *fetch) chunked(ctx context.Context, got *Fetched) (ok bool, err error) {
	if !f.canChunk() {
		return false, nil
	}
	sink, node := f.sink.(ChunkSink), f.n.(transfer.Dialer)
	var sinkErr error
	announcer, start := got.From, sink.Checkpoint()
	locate := LocalServersFirst(f.n, f.g)
	d := transfer.Download{
		Node: node, Received: sink.Received,
		Servers: func(ctx context.Context) []tapestry.Replica {
			all := slices.DeleteFunc(locate(ctx), func(r tapestry.Replica) bool { return slices.Contains(f.bans.IDs, r.ID) })
			for _, r := range all {
				if !slices.Contains(f.known, r.ID) {
					f.known = append(f.known, r.ID)
				}
			}
			if announcer.Peer.ID != "" && !slices.ContainsFunc(all, func(r tapestry.Replica) bool { return r.ID == announcer.ID }) {
				all = slices.Insert(all, 0, announcer)
			}
			return all
		},
		Write: func(c transfer.Chunk) error {
			got.Size, sinkErr = c.Size, sink.WriteChunk(c)
			return sinkErr
		},
	}
	if sink, ok := sink.(DownloadSink); ok {
		sink.Configure(&d)
	}
	result, err := d.Run(ctx, []transfer.Item{{GUID: f.g, Checkpoint: start}})
	switch {
	case err == nil:
		got.From = result.From
		return true, nil
	case sinkErr != nil:
		return true, fmt.Errorf("%w: %w", errSink, err)
	case ctx.Err() != nil || result.Bytes > 0:
	case errors.Is(err, transfer.ErrUnsupported):
		return false, nil
	case !errors.As(err, new(*tapestry.RelayLimitError)): // Fetch tries the other servers again.
		return true, err
	}
	return true, fmt.Errorf("%w: %w", errInterrupted, err)
}
