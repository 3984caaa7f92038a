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
	"github.com/tapestry-dolr/tapestry/internal/base/job"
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
	i.hashed.record(now.Changed(), Inode{}, now.GUID == i.GUID)
	if now.GUID != i.GUID {
		return errChanged
	}
	s.known.Store(now.states.known.Load())
	return nil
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

// chunked downloads the file with package transfer, which tries all servers, and completes got.
// got.From, if set, is one of the servers.
func (f *fetch) chunked(ctx context.Context, got Fetched) (Fetched, error) {
	got.Streamed = true
	var sinkErr error
	announcer, start := got.From, f.sink.Checkpoint()
	locate := LocalServersFirst(f.n, f.g)
	d := transfer.Download{
		Node: f.n, Received: f.sink.Received,
		Servers: func(ctx context.Context) []tapestry.Replica {
			all := slices.DeleteFunc(locate(ctx), func(r tapestry.Replica) bool { return slices.Contains(f.banned, r.ID) })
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
			got.Size, sinkErr = c.Size, f.sink.WriteChunk(c)
			return sinkErr
		},
	}
	f.sink.Configure(&d)
	result, err := d.Run(ctx, []transfer.Item{{GUID: f.g, Checkpoint: start}})
	switch {
	case err == nil:
		got.From = result.From
		return got, nil
	case sinkErr != nil:
		return got, fmt.Errorf("%w: %w", errSink, err)
	case ctx.Err() != nil || result.Bytes > 0:
	case !errors.As(err, new(*tapestry.RelayLimitError)): // Fetch tries the other servers again.
		return got, err
	}
	return got, fmt.Errorf("%w: %w", errInterrupted, err)
}
