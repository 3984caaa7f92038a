package p2p

import (
	"context"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/p2p/limits"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// A StreamServer serves the direct streams and sessions that peers open. A stream reaches a handler
// only if its peer is admitted, and only within the limits. It is safe for concurrent use.
type StreamServer struct {
	cfg         *Config
	host        nodehost.Host
	jobs        *job.Group
	gate        *admissionControl
	credentials *Credentials
	handler     func(app string) Handler
	publishes   func(pointers.Key) bool
	reject      func(network.Stream, error)
	delegated   func(network.Conn, peer.ID) // reports the node behind a bulk connection

	slots            chan struct{} // semaphore that bounds concurrent stream handlers
	running          job.Tracker
	bulkStreams      streamCounts
	dedicatedStreams streamCounts
	refused          sync.Once
}

// start begins to accept direct streams.
func (srv *StreamServer) start() {
	for _, id := range directProtocols(srv.cfg.Network) {
		srv.host.SetStreamHandler(id, srv.acceptBody)
	}
	if !srv.gate.allow.isSet() { // Bulk connections come from temporary identities, which are on no list.
		srv.host.SetStreamHandler(bulkProtocol(srv.cfg.Network), srv.acceptBulk)
		srv.host.SetStreamHandler(dedicatedProtocol(srv.cfg.Network), srv.acceptBulk)
	}
}

// Refuse stops accepting direct streams.
func (srv *StreamServer) Refuse() {
	srv.refused.Do(func() { // After Close, another node may own the protocols.
		name := srv.cfg.Network
		for _, id := range append(directProtocols(name), bulkProtocol(name), dedicatedProtocol(name)) {
			srv.host.RemoveStreamHandler(id)
		}
	})
}

// Await waits for the stream handlers that are running now. If ctx is done first, it returns
// the number of those that have not returned.
func (srv *StreamServer) Await(ctx context.Context) (running int) {
	return srv.running.Wait(ctx)
}

// acceptBody serves a direct stream that a peer has opened.
func (srv *StreamServer) acceptBody(s network.Stream) {
	if !srv.jobs.Enter() {
		s.ResetWithError(network.StreamShutdown)
		return
	}
	defer srv.jobs.Leave()
	defer srv.running.End(srv.running.Begin())
	// Reset the stream when the node closes, so that Close does not wait for a peer.
	defer context.AfterFunc(srv.jobs.Context(), func() { s.ResetWithError(network.StreamShutdown) })()
	if err := srv.serveBody(s); err != nil {
		srv.reject(s, err)
		return
	}
	s.Close()
}

func (srv *StreamServer) serveBody(s network.Stream) error {
	if err := srv.cfg.Roster.AwaitCaughtUp(srv.jobs.Context()); err != nil {
		return nil // The node is closing.
	}
	srv.cfg.Roster.AwaitListed(records.IDOf(s.Conn().RemotePeer()))
	if err := srv.cfg.checkPeer(s.Conn().RemotePeer()); err != nil {
		return err
	}
	if err := limits.Reserve(s); err != nil {
		return &fault{faultLimit, network.StreamResourceLimitExceeded, err}
	}
	ctx, cancel := context.WithCancel(srv.jobs.Context())
	defer cancel()
	s.SetReadDeadline(time.Now().Add(helloTimeout))
	hello, err := readBodyHello(s)
	if err != nil {
		return violation(faultBodyHello, err)
	}
	s.SetReadDeadline(time.Time{})
	credentials := credentialsIn(hello)
	defer srv.gate.admitted.add(s, credentials)()
	if f := srv.gate.checkCredentials(credentials, s.Conn().RemotePeer()); f != nil {
		return f
	}
	if hello.App == credentialsApp {
		srv.gate.admitted.renew(s.Conn().RemotePeer(), credentials)
		return nil
	}
	h := srv.handler(hello.App)
	if isSession(s) {
		return srv.serveSession(ctx, h, hello, s)
	}
	if h.Stream == nil {
		return &fault{reason: faultBodyApp, code: BodyNoHandler}
	}
	select {
	case srv.slots <- struct{}{}:
		defer func() { <-srv.slots }()
	default:
		return &fault{reason: faultBodyBusy, code: BodyBusy}
	}
	if s.Protocol() == objectProtocol(srv.cfg.Network) {
		if !srv.publishes(pointers.Key{GUID: wire.ID(hello.Guid), App: hello.App}) {
			return &fault{reason: faultBodyStale, code: BodyNotServed}
		}
		if _, err := s.Write([]byte{0}); err != nil {
			return nil // The requester has gone.
		}
	}
	if panics(hello.App, "stream handler panicked", func() { h.Stream(ctx, wire.ID(hello.Guid), s) }) {
		return &fault{reason: faultBodyPanic, code: BodyFailed}
	}
	return nil
}
