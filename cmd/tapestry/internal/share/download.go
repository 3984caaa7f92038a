package share

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/host"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/content"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/apiconv"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/space"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// Fetch downloads a file into a temporary file, for a client that needs its bytes in order.
func (s *Service) Fetch(ctx context.Context, g tapestry.GUID) (io.ReadCloser, control.Fetched, error) {
	f, err := os.CreateTemp(s.cfg.StateDir, ".tapestry-fetch-*")
	if err != nil {
		return nil, control.Fetched{}, err
	}
	// Unlink the file now. It stays readable while open, and a crash leaves nothing behind.
	if err := os.Remove(f.Name()); err != nil {
		return nil, control.Fetched{}, errors.Join(err, f.Close())
	}
	report := control.Watched(ctx)
	guard := space.NewGuard(f)
	got, err := s.fetch(ctx, 0, transfer.Item{GUID: g}, guard.MaxClaim(), func(frame control.Frame) error {
		if err := guard.Admit(frame); err != nil {
			return fmt.Errorf("%w; with -o FILE, the daemon needs no copy of its own", err)
		}
		if report != nil {
			report(control.Progress{Stage: "fetching", Done: frame.Progress(), Total: frame.Size, Bytes: true})
		}
		_, err := f.WriteAt(frame.Data, frame.Offset)
		return err
	})
	if err == nil {
		err = f.Truncate(got.Size)
	}
	if err != nil {
		return nil, control.Fetched{}, errors.Join(err, f.Close())
	}
	return f, got, nil
}

// Download implements control.Downloader.
func (s *Service) Download(ctx context.Context, q control.DownloadRequest, emit func(control.Frame) error) (err error) {
	done := make([]bool, len(q.Items))
	items := slices.Clone(q.Items)
	var outage error
	if !q.Folder.IsZero() {
		outage = s.downloadFromFolder(ctx, q.Folder, items, done, emit)
		if outage != nil && outage != errOutage {
			return outage
		}
	}
	failures := 0
	for i, item := range items {
		if done[i] {
			continue
		}
		got, err := s.fetch(ctx, i, item, q.MaxClaim, emit)
		switch { // The client may resume after a restart.
		case err != nil && s.leaving.Load():
			return &control.Error{Code: control.NotJoined, Message: "the daemon is shutting down"}
		case errors.Is(err, tapestry.ErrNotJoined):
			return err
		case err != nil && outage != nil: // The file is not missing; its servers are away.
			return outage
		}
		frame := control.Frame{Chunk: transfer.Chunk{Item: i}, Done: &got}
		if err != nil {
			frame.Done = nil
			frame.Failed = &control.Error{Code: control.CodeOf(err), Message: err.Error()}
			if control.CodeOf(err) != control.NotFound { // Such a failure may have taken many seconds.
				failures++
			}
		}
		if err != nil && (ctx.Err() != nil || failures > maxFailures) {
			return err
		}
		if err := emit(frame); err != nil {
			return err
		}
	}
	return nil
}

// maxFailures is the number of files with failing servers after which a request is given up.
const maxFailures = 3

// outageTimeout is how long a request waits for a server of its folder.
const outageTimeout = time.Minute

// errOutage means that no server of a folder has answered for outageTimeout.
var errOutage = fmt.Errorf("no server of the folder answers: %w", tapestry.ErrUnknown)

// downloadFromFolder gets the items that any server of a folder has. It updates the items'
// checkpoints, and marks the complete ones as done.
func (s *Service) downloadFromFolder(ctx context.Context, folder tapestry.GUID, items []transfer.Item, done []bool, emit func(control.Frame) error) error {
	skip := []tapestry.ID{s.node.ID()} // and the servers that lack the remaining items
	locate := content.LocalServersFirst(s.node, folder)
	servers := func(ctx context.Context) []tapestry.Replica {
		return slices.DeleteFunc(locate(ctx), func(r tapestry.Replica) bool { return slices.Contains(skip, r.ID) })
	}
	for began := time.Now(); ; {
		result, err := s.downloadPending(ctx, servers, items, done, emit)
		switch {
		case ctx.Err() != nil || errors.As(err, new(*tapestry.RelayLimitError)):
			return err
		case err == nil && len(result.Missing) > 0:
			skip = append(skip, result.From.ID)
		case err == nil, len(skip) > 1, s.leaving.Load(), s.index.Has(folder), s.anyAnswers(ctx, servers(ctx)):
			return nil // Each remaining file may have other servers. A failed emit fails again.
		case time.Since(began) > outageTimeout:
			return errOutage
		case !job.Sleep(ctx, time.Second):
			return ctx.Err()
		}
	}
}

func (s *Service) anyAnswers(ctx context.Context, servers []tapestry.Replica) bool {
	var ids []tapestry.ID
	for _, r := range servers {
		ids = append(ids, r.ID)
	}
	return content.Silent(ctx, s.node, ids) == nil
}

// downloadPending gets the items that are neither done nor local, over one stream to each server.
func (s *Service) downloadPending(ctx context.Context, servers func(context.Context) []tapestry.Replica, items []transfer.Item, done []bool, emit func(control.Frame) error) (transfer.Result, error) {
	var remote []transfer.Item
	var indexes []int
	for i, item := range items {
		if !done[i] && !s.index.Has(item.GUID) {
			remote = append(remote, item)
			indexes = append(indexes, i)
		}
	}
	d := transfer.Download{
		Node: s.node, Servers: servers, Received: func(int) { control.Touch(ctx) },
		Write: func(c transfer.Chunk) error {
			c.Item = indexes[c.Item]
			items[c.Item].Checkpoint = c.Checkpoint
			done[c.Item] = c.Offset == 0
			return emit(control.Frame{Chunk: c, Verified: true})
		},
	}
	return d.Run(ctx, remote)
}

// fetch passes a file to emit, from the local file index if possible and from the overlay
// otherwise.
func (s *Service) fetch(ctx context.Context, index int, item transfer.Item, maxClaim int64, emit func(control.Frame) error) (control.Fetched, error) {
	g := item.GUID
	sink := &frameSink{ctx: ctx, emit: emit, item: index, resume: item.Checkpoint, maxClaim: maxClaim}
	sink.local = s.index.Has(g)
	if sink.local {
		if size, err := s.index.CopyTo(ctx, g, sink); err == nil {
			here := tapestry.Replica{ID: s.node.ID(), Peer: *host.InfoFromHost(s.cfg.Host), Measured: true}
			return control.Fetched{GUID: g, Size: size, Replica: apiconv.Replica(here), Attempts: 1}, nil
		}
		// The local file was changed or deleted. Other servers may still have the object.
		sink.offset, sink.size = 0, 0
		sink.local = false
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		if s.awaitIsolation(ctx) && !sink.active.Load() {
			cancel()
		}
	}()
	got, err := content.Fetch(ctx, s.node, g, sink)
	if errors.Is(err, context.Canceled) && sink.ctx.Err() == nil {
		err = tapestry.ErrUnknown
	}
	if err != nil {
		return control.Fetched{}, s.noteIsolation(apiconv.WithApp(err, content.App))
	}
	return control.Fetched{
		GUID: g, Size: got.Size, Replica: apiconv.Replica(got.From), Hops: got.Hops, RTTMs: apiconv.Millis(got.RTT),
		Attempts: got.Attempts, Streamed: got.Streamed,
	}, nil
}

// awaitIsolation returns true once the node has been isolated for a while, and false when ctx is
// done. The wait gives a download time to find a more specific error.
func (s *Service) awaitIsolation(ctx context.Context) bool {
	const interval, checks = 5 * time.Second, 5
	for isolated := 0; job.Sleep(ctx, interval); {
		isolated++
		if !s.node.Status().Isolated {
			isolated = 0
		} else if isolated == checks {
			return true
		}
	}
	return false
}

// noteIsolation adds to err that the node is isolated, if it is.
func (s *Service) noteIsolation(err error) error {
	status := s.node.Status()
	if !status.Isolated || errors.Is(err, tapestry.ErrNotFound) {
		return err
	}
	return fmt.Errorf("%w; %s", err, strings.Join(append([]string{"this node has lost all its neighbors"}, status.Warnings...), "; "))
}

// A frameSink is a content.ChunkSink that turns one file into frames.
type frameSink struct {
	ctx          context.Context
	emit         func(control.Frame) error
	item         int
	resume       transfer.Checkpoint
	maxClaim     int64       // see control.DownloadRequest
	offset, size int64       // of the bytes that arrive in order
	local        bool        // the bytes come from a local file
	active       atomic.Bool // some bytes have arrived
}

func (s *frameSink) Expect(size int64)               { s.size = size }
func (s *frameSink) Checkpoint() transfer.Checkpoint { return s.resume }

func (s *frameSink) CheckClaim(size int64) error {
	switch known := s.resume.Size; {
	case known != 0 && size != known:
		return fmt.Errorf("it claims a size of %d bytes instead of %d", size, known)
	case known == 0 && s.maxClaim > 0 && size > s.maxClaim:
		return fmt.Errorf("not enough disk space: it claims a size of %d bytes, but only %d are spared for the unverifiable data of an older release", size, s.maxClaim)
	}
	return nil
}

func (s *frameSink) Received(int) {
	s.active.Store(true)
	control.Touch(s.ctx)
}

func (s *frameSink) WriteChunk(c transfer.Chunk) error {
	c.Item = s.item
	return s.emit(control.Frame{Chunk: c, Verified: true})
}

func (s *frameSink) Write(p []byte) (int, error) {
	// A server could send unverifiable bytes forever, so they do not restart the timeout.
	s.active.Store(true)
	if s.local {
		control.Touch(s.ctx)
	}
	s.resume = transfer.Checkpoint{Size: s.resume.Size} // These bytes may overwrite verified ones.
	for part := range slices.Chunk(p, transfer.ChunkSize) {
		at := transfer.Checkpoint{Size: s.size, Offset: s.offset}
		if err := s.emit(control.Frame{Chunk: transfer.Chunk{Item: s.item, Checkpoint: at, Data: part}}); err != nil {
			return 0, err
		}
		s.offset += int64(len(part))
	}
	return len(p), nil
}

func (s *frameSink) Reset() error {
	s.offset, s.size = 0, 0
	return nil
}
