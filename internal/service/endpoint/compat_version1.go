package endpoint

import (
	"context"
	"fmt"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/service/mux"
)

// Release 0.3.0 has only version 1 of sessions, with one session per service.

var errVersion1 = fmt.Errorf("%w: the peer runs an older release", mux.ErrLost)

func (e *Endpoint) connectVersion1(ctx context.Context, replica peer.AddrInfo, target mux.Target) (*mux.Channel, error) {
	s, err := e.openStream(ctx, replica, App, target.Service)
	if err != nil {
		return nil, err
	}
	o := &outbound{endpoint: e, id: e.nextSessionID(), peer: replica.ID}
	ch := o.run(mux.New(e.transportOf(s, func() {}), mux.Config{Version1: true, Budget: e.clientBudget}), target)
	return ch, awaitReady(ctx, ch)
}

// serveVersion1 serves a session that a client of release 0.3.0 has opened for one service.
func (e *Endpoint) serveVersion1(ctx context.Context, guid idspace.ID, stream network.Stream) {
	r := e.registration(guid)
	if !r.listening() {
		stream.ResetWithError(overlay.CodeNotServed)
		return
	}
	defer r.sessions.End(r.sessions.Begin())
	s := mux.New(e.transportOf(stream, func() {}), mux.Config{
		Version1: true, Budget: e.serverBudget,
		Lookup: func(idspace.ID) (mux.Service, bool) { return r.service(stream.Conn().RemotePeer()) },
	})
	defer context.AfterFunc(r.ctx, s.Drain)()
	_ = s.Run(ctx) // The session's connections report the error.
}
