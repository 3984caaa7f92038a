package content

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/job"
)

const (
	// stallTimeout is how long a stream may stay silent.
	stallTimeout = 10 * time.Second
	// minProgress is how many bytes a server must send per stallTimeout while there are other servers.
	minProgress = 10 << 10
)

var errTooSlow = errors.New("the server sends too slowly")

// A directOpener is an Overlay that can open a stream to a given server.
type directOpener interface {
	OpenStreamTo(ctx context.Context, node peer.AddrInfo, g tapestry.GUID, app tapestry.AppID) (network.Stream, error)
}

// open opens a stream for the file. If it can, it uses the server that has announced the size, so
// that a wrong size is not blamed on another.
func (f *fetch) open(ctx context.Context, announcer tapestry.Replica) (network.Stream, tapestry.Replica, error) {
	direct, ok := f.n.(directOpener)
	if !ok || announcer.Peer.ID == "" {
		return f.n.OpenStream(ctx, f.g, App, tapestry.Without(f.bans.IDs...))
	}
	ctx, cancel := context.WithTimeout(ctx, stallTimeout)
	defer cancel()
	s, err := direct.OpenStreamTo(job.WithoutQueuing(ctx), announcer.Peer, f.g, App)
	if errors.Is(err, tapestry.ErrBusy) && !f.hasAlternative(ctx, announcer.ID) {
		s, err = direct.OpenStreamTo(ctx, announcer.Peer, f.g, App)
	}
	return s, announcer, err
}

// stream reads a body of the size that a server has announced, and returns the server that sent it.
func (f *fetch) stream(ctx context.Context, announcer tapestry.Replica, size uint64, to io.Writer) (tapestry.Replica, error) {
	s, from, err := f.open(ctx, announcer)
	if err != nil {
		return from, err
	}
	defer s.Reset()
	var watching sync.WaitGroup
	defer watching.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(ctx, func() { s.Reset() })()
	r := &progressReader{s: s}
	watching.Go(func() {
		if f.awaitTooSlow(ctx, r, from.ID) {
			cancel(errTooSlow)
		}
	})
	got, err := io.Copy(to, io.LimitReader(r, int64(size)))
	switch {
	case err != nil && errors.Is(context.Cause(ctx), errTooSlow):
		err = errTooSlow
	case err == nil && uint64(got) != size:
		err = io.ErrUnexpectedEOF
	}
	return from, err
}

// awaitTooSlow returns true once a server makes too little progress and another one could be tried.
// It returns false when ctx is done.
func (f *fetch) awaitTooSlow(ctx context.Context, r *progressReader, server tapestry.ID) bool {
	for job.Sleep(ctx, stallTimeout) {
		if r.bytes.Swap(0) >= minProgress || !r.reading.Load() { // A slow sink is not the server's fault.
			continue
		}
		if f.hasAlternative(ctx, server) {
			return true
		}
	}
	return false
}

// hasAlternative reports whether the file has another server that has not failed.
func (f *fetch) hasAlternative(ctx context.Context, server tapestry.ID) bool {
	for _, err := range f.n.LocateObject(ctx, f.g, App, tapestry.All(), tapestry.Without(append(slices.Clone(f.bans.IDs), server)...)) {
		if err == nil {
			return true
		}
	}
	return false
}

// progressReader reads a stream and counts the bytes. It fails after stallTimeout without any.
type progressReader struct {
	s       network.Stream
	bytes   atomic.Int64
	reading atomic.Bool
}

func (p *progressReader) Read(b []byte) (int, error) {
	if err := p.s.SetReadDeadline(time.Now().Add(stallTimeout)); err != nil {
		return 0, err
	}
	p.reading.Store(true)
	defer p.reading.Store(false)
	n, err := p.s.Read(b)
	p.bytes.Add(int64(n))
	return n, err
}
