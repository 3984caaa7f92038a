package catalogs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/ipfs/go-log/v2"
	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/core/catalog"
	"github.com/tapestry-dolr/tapestry/internal/core/placement"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/frame"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Only servers of release 0.3.0 need this package.

// App is the application of the streams that carry updates.
const App = "/tapestry/catalog"

// idleTimeout is how long a stream may make no progress.
const idleTimeout = 15 * time.Second

var logger = log.Logger("tapestry/pub")

// A Service receives catalogs. It is safe for concurrent use.
type Service struct {
	node    *overlay.Node
	inbound inbound
}

// New returns a Service.
func New(n *overlay.Node) *Service { return &Service{node: n} }

// Start registers the handler.
func (s *Service) Start() { s.node.Handle(App, overlay.Handler{Session: s.serveStream}) }

// inbound limits each server to one update at a time.
type inbound struct {
	mu      sync.Mutex
	running map[idspace.ID]*receipt
}

// A receipt is an update that is being received.
type receipt struct {
	cancel context.CancelFunc
	done   chan struct{}
}

// begin aborts the server's running update, which it has given up on, and waits for it to end. The
// caller must call end.
func (in *inbound) begin(ctx context.Context, server idspace.ID) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancel(ctx)
	r := &receipt{cancel, make(chan struct{})}
	in.mu.Lock()
	if in.running == nil {
		in.running = make(map[idspace.ID]*receipt)
	}
	earlier := in.running[server]
	in.running[server] = r
	in.mu.Unlock()
	if earlier != nil {
		earlier.cancel()
		<-earlier.done
	}
	return ctx, func() {
		cancel()
		close(r.done)
		in.mu.Lock()
		defer in.mu.Unlock()
		if in.running[server] == r {
			delete(in.running, server)
		}
	}
}

// serveStream receives one update from a server, and replies.
func (s *Service) serveStream(ctx context.Context, _ idspace.ID, stream network.Stream) {
	server := overlay.IDOf(stream.Conn().RemotePeer())
	accepted := false
	s.node.StepCatalogs(func(_ env.Env, pl placement.CatalogHolder) { accepted = pl.AcceptsCatalog(server) })
	if !accepted {
		stream.Reset()
		return
	}
	ctx, end := s.inbound.begin(ctx, server)
	defer end()
	defer context.AfterFunc(ctx, func() { stream.Reset() })()
	if err := s.exchange(ctx, server, stream); err != nil {
		logger.Debugw("cannot receive a catalog update", "server", server, "error", err)
		stream.Reset()
	}
}

func (s *Service) exchange(ctx context.Context, server idspace.ID, stream network.Stream) error {
	u, err := readUpdate(stream)
	if err != nil {
		return err
	}
	reply, err := s.receive(ctx, server, u)
	if errors.Is(err, placement.ErrUnknownSession) {
		reply = &wire.CatalogReply{UnknownSession: true}
	} else if err != nil {
		return err
	}
	packed, err := frame.Marshal(reply)
	if err != nil {
		return err
	}
	stream.SetWriteDeadline(time.Now().Add(idleTimeout))
	_, err = stream.Write(packed)
	return err
}

func readUpdate(stream network.Stream) (*wire.CatalogUpdate, error) {
	stream.SetReadDeadline(time.Now().Add(idleTimeout))
	size, err := frame.ReadSize(stream, wire.MaxCatalogUpdate)
	if err != nil {
		return nil, err
	}
	packed := make([]byte, size)
	for chunk := range slices.Chunk(packed, 16<<10) {
		stream.SetReadDeadline(time.Now().Add(idleTimeout))
		if _, err := io.ReadFull(stream, chunk); err != nil {
			return nil, err
		}
	}
	return wire.Unpack(packed, new(wire.CatalogUpdate))
}

// step runs f on the core's goroutine, unless ctx is done.
func (s *Service) step(ctx context.Context, f func(env.Env, placement.CatalogHolder) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	var err error = overlay.ErrClosed
	s.node.StepCatalogs(func(e env.Env, pl placement.CatalogHolder) { err = f(e, pl) })
	return err
}

func (s *Service) receive(ctx context.Context, server idspace.ID, u *wire.CatalogUpdate) (*wire.CatalogReply, error) {
	if err := s.node.Verify(ctx, u.Server); err != nil {
		return nil, err
	}
	var session placement.CatalogSession
	err := s.step(ctx, func(e env.Env, pl placement.CatalogHolder) (err error) {
		session, err = pl.BeginUpdate(e, server, u)
		return err
	})
	if err != nil {
		return nil, err
	}
	reply := new(wire.CatalogReply)
	for _, m := range u.Segments {
		switch err := s.put(ctx, session, m); {
		case errors.Is(err, placement.ErrNoList):
			reply.Missing = append(reply.Missing, m.Id)
		case errors.Is(err, placement.ErrCatalogFull):
			reply.Refused = append(reply.Refused, m.Id)
		case err != nil:
			return nil, fmt.Errorf("segment %x: %w", m.Id, err)
		}
	}
	return reply, s.step(ctx, func(e env.Env, pl placement.CatalogHolder) error { return pl.EndUpdate(e, session, u) })
}

// put verifies a segment and stores it.
func (s *Service) put(ctx context.Context, session placement.CatalogSession, m *wire.CatalogSegment) error {
	record, err := m.Header.Batch()
	if err != nil {
		return err
	}
	if err := s.node.Verify(ctx, m.Header); err != nil {
		return err
	}
	seg := pointers.SignedSegment{Signed: m.Header, Record: record}
	seg.ID, seg.App, seg.Removed = catalog.ID(m.Id), record.App, m.Removed
	if len(m.List) > 0 {
		if seg.Objects, err = batch.OpenWhole(idspace.Hex, record, m.List); err != nil {
			return err
		}
	}
	return s.step(ctx, func(e env.Env, pl placement.CatalogHolder) error { return pl.PutSegment(e, session, seg, m.LeftS) })
}
