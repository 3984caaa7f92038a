package catalogs

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/core/catalog"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/core/placement"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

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
	s.node.StepCatalogs(func(c node.Catalogs) { accepted = c.Accepts(server) })
	if !accepted {
		stream.Reset()
		return
	}
	ctx, end := s.inbound.begin(ctx, server)
	defer end()
	defer context.AfterFunc(ctx, func() { stream.Reset() })()
	reported := time.Now()
	u, err := read(stream, new(wire.CatalogUpdate), wire.MaxCatalogUpdate, idleTimeout, func() {
		if time.Since(reported) > time.Second {
			reported = time.Now()
			s.node.StepCatalogs(func(c node.Catalogs) { c.Placer.OnCatalogProgress(c.Env, server) })
		}
	})
	var reply *wire.CatalogReply
	if err == nil {
		reply, err = s.receive(ctx, server, u)
	}
	if errors.Is(err, placement.ErrUnknownSession) {
		reply, err = &wire.CatalogReply{UnknownSession: true}, nil
	}
	if err == nil {
		_, err = write(stream, reply)
	}
	if err != nil {
		logger.Debugw("cannot receive a catalog update", "server", server, "error", err)
		stream.Reset()
	}
}

// step runs f on the core's goroutine, unless ctx is done.
func (s *Service) step(ctx context.Context, f func(node.Catalogs) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	err := ErrUnavailable
	s.node.StepCatalogs(func(c node.Catalogs) { err = f(c) })
	return err
}

func (s *Service) receive(ctx context.Context, server idspace.ID, u *wire.CatalogUpdate) (*wire.CatalogReply, error) {
	if err := s.node.Verify(ctx, u.Server); err != nil {
		return nil, err
	}
	var session placement.CatalogSession
	err := s.step(ctx, func(c node.Catalogs) (err error) {
		session, err = c.Placer.BeginUpdate(c.Env, server, u)
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, id := range u.Dropped { // first, to free capacity
		if err := s.drop(ctx, session, catalog.ID(id)); err != nil {
			return nil, err
		}
	}
	reply := new(wire.CatalogReply)
	for _, m := range u.Segments {
		switch err := s.put(ctx, session, m); {
		case errors.Is(err, pointers.ErrNoList):
			reply.Missing = append(reply.Missing, m.Id)
		case errors.Is(err, pointers.ErrCatalogFull):
			reply.Refused = append(reply.Refused, m.Id)
		case err != nil:
			return nil, fmt.Errorf("segment %x: %w", m.Id, err)
		}
	}
	var unlisted []catalog.ID
	if u.Listed {
		s.node.StepCatalogs(func(c node.Catalogs) { unlisted = c.Placer.Unlisted(session) })
	}
	for _, id := range unlisted {
		if err := s.drop(ctx, session, id); err != nil {
			return nil, err
		}
	}
	return reply, s.step(ctx, func(c node.Catalogs) error { return c.Placer.EndUpdate(c.Env, session, u) })
}

func (s *Service) drop(ctx context.Context, session placement.CatalogSession, id catalog.ID) error {
	return s.step(ctx, func(c node.Catalogs) error { return c.Placer.DropSegment(session, id) })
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
	return s.step(ctx, func(c node.Catalogs) error { return c.Placer.PutSegment(c.Env, session, seg, m.LeftS) })
}
