package endpoint

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/service/mux"
)

// serveStream serves a stream of version 2. The node has authenticated and admitted its peer.
func (e *Endpoint) serveStream(ctx context.Context, id idspace.ID, s network.Stream) {
	s.SetReadDeadline(time.Now().Add(handshakeTimeout))
	why, err := readByte(s)
	if err != nil {
		return
	}
	s.SetReadDeadline(time.Time{})
	from := s.Conn().RemotePeer()
	e.mu.Lock()
	session, own := e.inbound[from][id], e.outbound[id]
	e.mu.Unlock()
	ctx, closed := context.WithCancel(ctx)
	defer closed()
	switch why := purpose(why); {
	case why == purposeStart:
		awaitLoss := func(ctx context.Context) error { return e.awaitLoss(ctx, from, id) }
		if e.startInbound(from, id, e.transportOf(s, closed), awaitLoss) {
			<-ctx.Done()
		}
	case why == purposeJoin && session != nil:
		_, _ = s.Write([]byte{replyKnown}) // The path notices a failure.
		session.Join(e.transportOf(s, closed))
	case why == purposeCheck && (session != nil || own != nil && own.peer == from):
		replyAndLinger(s, replyKnown)
	default:
		replyAndLinger(s, replyUnknown)
	}
}

// replyAndLinger waits for the peer to end the stream, because closing it could discard the reply.
func replyAndLinger(s network.Stream, reply byte) {
	s.SetDeadline(time.Now().Add(handshakeTimeout))
	if _, err := s.Write([]byte{reply}); err == nil {
		_, _ = readByte(s)
	}
}

// startInbound runs the server's end of a new session in the background. It ends the sessions of
// the client's earlier runs.
func (e *Endpoint) startInbound(client peer.ID, id idspace.ID, t mux.Transport, awaitLoss func(context.Context) error) bool {
	s := mux.New(t, mux.Config{
		Budget: e.serverBudget, AwaitLoss: awaitLoss,
		Lookup: func(guid idspace.ID) (mux.Service, bool) { return e.registration(guid).service(client) },
	})
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.inbound[client][id] != nil || !e.Jobs.Enter() {
		return false
	}
	for earlier, other := range e.inbound[client] {
		if runID(earlier[:]) != runID(id[:]) {
			other.Abort(errForgotten)
		}
	}
	if e.inbound[client] == nil {
		e.inbound[client] = map[idspace.ID]*mux.Session{}
	}
	e.inbound[client][id] = s
	task := e.serving.Begin()
	go func() {
		defer e.Jobs.Leave()
		defer e.serving.End(task)
		defer e.removeInbound(client, id)
		defer context.AfterFunc(e.draining, s.Drain)()
		_ = s.Run(e.Jobs.Context()) // The session's connections report the error.
	}()
	return true
}

func (e *Endpoint) removeInbound(client peer.ID, id idspace.ID) {
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.inbound[client], id)
	if len(e.inbound[client]) == 0 {
		delete(e.inbound, client)
	}
}

func (e *Endpoint) inboundSessions() (all []*mux.Session) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, sessions := range e.inbound {
		all = slices.AppendSeq(all, maps.Values(sessions))
	}
	return all
}

// serveVersion1 serves a session that a client of release 0.3.0 has opened for one service.
func (e *Endpoint) serveVersion1(ctx context.Context, guid idspace.ID, stream network.Stream) {
	r := e.registration(guid)
	if !r.listening() {
		stream.ResetWithError(overlay.CodeNotServed)
		return
	}
	defer r.Sessions.End(r.Sessions.Begin())
	s := mux.New(e.transportOf(stream, func() {}), mux.Config{
		Version1: true, Budget: e.serverBudget,
		Lookup: func(idspace.ID) (mux.Service, bool) { return r.service(stream.Conn().RemotePeer()) },
	})
	defer context.AfterFunc(r.ctx, s.Drain)()
	_ = s.Run(ctx) // The session's connections report the error.
}
