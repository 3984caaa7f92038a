package share

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/host"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/apps/files/space"
	"github.com/tapestry-dolr/tapestry/internal/base/atomicfile"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// Fetch downloads a file into a temporary file, for a client that needs its bytes in order.
func (s *Service) Fetch(ctx context.Context, g tapestry.GUID) (io.ReadCloser, control.Fetched, error) {
	f, err := atomicfile.OpenFile(filepath.Join(s.cfg.StateDir, ".tapestry-fetch-"+rand.Text()), os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, control.Fetched{}, err
	}
	// Unlink the file now. It stays readable while open, and a crash leaves nothing behind.
	if err := os.Remove(f.Name()); err != nil {
		return nil, control.Fetched{}, errors.Join(err, f.Close())
	}
	report := control.Watched(ctx)
	guard := space.NewGuard(f)
	q := control.DownloadRequest{Items: []transfer.Item{{GUID: g}}}
	got, err := s.fetch(ctx, q, 0, func(frame control.Frame) error {
		if err := guard.Admit(space.Write{Data: frame.Data, Done: frame.Progress(), Size: frame.Size, Verified: frame.Verified}); err != nil {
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
func (s *Service) Download(ctx context.Context, q control.DownloadRequest, emit func(control.Frame) error) error {
	if q.Share != nil && len(q.Share.Paths) != len(q.Items) {
		return control.Errorf(control.BadRequest, "request: want paths for each item to share")
	}
	q.Items = slices.Clone(q.Items)
	done := make([]bool, len(q.Items))
	var outage error
	if !q.Folder.IsZero() {
		outage = s.downloadFromFolder(ctx, q, done, emit)
		if outage != nil && outage != errOutage {
			return outage
		}
	}
	var failing time.Time // the end of the first of consecutive failures
	var failure error
	for i := range q.Items {
		if done[i] {
			continue
		}
		frame := control.Frame{Item: i}
		if failing.IsZero() || time.Since(failing) < outageTimeout { // Otherwise the rest fail alike.
			var got control.Fetched
			got, failure = s.fetch(ctx, q, i, emit)
			if failure == nil {
				frame.Done = &got
			}
			if failure == nil || control.CodeOf(failure) == control.NotFound {
				failing = time.Time{}
			} else if failing.IsZero() {
				failing = time.Now()
			}
		}
		switch {
		case failure == nil:
		case s.leaving.Load(): // The client may resume after a restart.
			return control.Errorf(control.NotJoined, "the daemon is shutting down")
		case errors.Is(failure, tapestry.ErrNotJoined), ctx.Err() != nil:
			return failure
		case outage != nil: // The file is not missing; its servers are away.
			return outage
		case !q.Folder.IsZero() && control.CodeOf(failure) == control.NotFound:
			frame.Failed = control.Errorf(control.NotFound, "no server has an intact copy")
		default:
			frame.Failed = &control.Error{Code: control.CodeOf(failure), Message: failure.Error()}
		}
		if err := emit(frame); err != nil {
			return err
		}
	}
	return nil
}

// outageTimeout is how long a request goes on while the servers of all its files fail.
const outageTimeout = time.Minute

var errOutage = fmt.Errorf("no server of the folder answers: %w", tapestry.ErrUnknown)

// downloadFromFolder gets the items that any server of a folder has, unless they are here. It
// updates the items' checkpoints, and marks the complete ones as done.
func (s *Service) downloadFromFolder(ctx context.Context, q control.DownloadRequest, done []bool, emit func(control.Frame) error) error {
	var remote []transfer.Item
	var indexes []int
	for i := range q.Items {
		got, ok := s.copyLocal(ctx, q, i, emit)
		done[i] = ok
		if !ok {
			remote = append(remote, q.Items[i])
			indexes = append(indexes, i)
		} else if err := emit(control.Frame{Item: i, Done: &got}); err != nil {
			return err
		}
	}
	var emitErr error
	d := transfer.Download{
		Node: s.node, Servers: s.serversOf(q.Folder), Resumed: !s.index.Has(q.Folder),
		Received: func(int) { control.Touch(ctx) },
		Write: func(c transfer.Chunk) error {
			c.Item = indexes[c.Item]
			q.Items[c.Item].Checkpoint = c.Checkpoint
			done[c.Item] = c.Offset == 0
			emitErr = emit(control.Frame{Chunk: c, Verified: true})
			return emitErr
		},
	}
	s.configure(&d, q, indexes)
	switch _, err := d.Run(ctx, remote); {
	case emitErr != nil, ctx.Err() != nil, errors.As(err, new(*tapestry.RelayLimitError)):
		return err
	case err == nil, s.leaving.Load(), !d.Resumed, content.Silent(ctx, s.node, idsOf(d.Servers(ctx))) == nil:
		return nil // Each remaining file may have other servers.
	}
	return errOutage
}

func (s *Service) newSink(ctx context.Context, q control.DownloadRequest, i int, emit func(control.Frame) error) *frameSink {
	return &frameSink{
		ctx: ctx, emit: emit, item: i, resume: q.Items[i].Checkpoint,
		configure: func(d *transfer.Download) { s.configure(d, q, []int{i}) },
	}
}

// copyLocal passes item i to emit if this node has an intact copy. It updates the item's
// checkpoint.
func (s *Service) copyLocal(ctx context.Context, q control.DownloadRequest, i int, emit func(control.Frame) error) (got control.Fetched, ok bool) {
	g := q.Items[i].GUID
	if !s.index.Has(g) {
		return got, false
	}
	sink := s.newSink(ctx, q, i, emit)
	size, err := s.index.CopyTo(ctx, g, sink)
	q.Items[i].Checkpoint = sink.resume
	if err != nil {
		return got, false
	}
	here := tapestry.Replica{ID: s.node.ID(), Peer: *host.InfoFromHost(s.cfg.Host), Measured: true}
	return control.Fetched{GUID: g, Size: size, Replica: control.ReplicaOf(here), Attempts: 1}, true
}

// fetch passes item i to emit, from the local file index if possible and from the overlay
// otherwise.
func (s *Service) fetch(ctx context.Context, q control.DownloadRequest, i int, emit func(control.Frame) error) (control.Fetched, error) {
	if got, ok := s.copyLocal(ctx, q, i, emit); ok {
		return got, nil
	}
	g := q.Items[i].GUID
	sink := s.newSink(ctx, q, i, emit)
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
	if errors.Is(err, tapestry.ErrNotFound) && !errors.As(err, new(*tapestry.SilentError)) {
		err = fmt.Errorf("%w: no host serves %s", tapestry.ErrNotFound, g)
	}
	if err != nil {
		return control.Fetched{}, s.noteIsolation(err)
	}
	if q.Folder.IsZero() { // It may be a manifest.
		s.downloads.remember(g, []tapestry.Replica{got.From})
	}
	return control.Fetched{
		GUID: g, Size: got.Size, Replica: control.ReplicaOf(got.From), Hops: got.Hops, RTTMs: control.Millis(got.RTT),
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
	notes := status.Warnings
	if isolated := "this node has lost all its neighbors"; !strings.Contains(err.Error(), isolated) {
		notes = append([]string{isolated}, notes...)
	}
	for _, note := range notes {
		err = fmt.Errorf("%w; %s", err, note)
	}
	return err
}

// A frameSink is a content.Sink and content.ChunkSink that turns one file into frames.
type frameSink struct {
	ctx          context.Context
	emit         func(control.Frame) error
	item         int
	configure    func(*transfer.Download)
	resume       transfer.Checkpoint
	offset, size int64       // of the bytes that arrive in order
	active       atomic.Bool // some bytes have arrived
}

func (s *frameSink) Configure(d *transfer.Download)  { s.configure(d) }
func (s *frameSink) Expect(size int64)               { s.size = size }
func (s *frameSink) Checkpoint() transfer.Checkpoint { return s.resume }

func (s *frameSink) Received(int) {
	s.active.Store(true)
	control.Touch(s.ctx)
}

func (s *frameSink) WriteChunk(c transfer.Chunk) error {
	c.Item = s.item
	return s.emit(control.Frame{Chunk: c, Verified: true})
}

func (s *frameSink) Write(p []byte) (int, error) {
	s.Received(len(p))
	s.resume = transfer.Checkpoint{Size: s.resume.Size} // These bytes may overwrite verified ones.
	for part := range slices.Chunk(p, transfer.ChunkSize) {
		at := transfer.Checkpoint{Size: s.size, Offset: s.offset}
		if err := s.emit(control.Frame{Item: s.item, Checkpoint: at, Data: part}); err != nil {
			return 0, err
		}
		s.offset += int64(len(part))
	}
	return len(p), nil
}
