package endpoint

import (
	"context"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/mux"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// An inbound is the server's end of a session.
type inbound struct {
	*mux.Session
	id idspace.ID
}

// serveStream serves a stream of a session. The node has authenticated and admitted its peer.
func (e *Endpoint) serveStream(ctx context.Context, id idspace.ID, s network.Stream) {
	s.SetReadDeadline(time.Now().Add(handshakeTimeout))
	why, err := readByte(s)
	if err != nil {
		return
	}
	s.SetReadDeadline(time.Time{})
	from := s.Conn().RemotePeer()
	e.mu.Lock()
	session, own := e.inbound[from], e.outbound[id]
	e.mu.Unlock()
	known := session.Session != nil && session.id == id
	knownOutbound := own != nil && own.peer == from
	ctx, closed := context.WithCancel(ctx)
	defer closed()
	switch why := purpose(why); {
	case why == purposeStart:
		awaitLoss := func(ctx context.Context) error { return e.awaitLoss(ctx, from, id) }
		if e.startInbound(from, id, e.transportOf(s, closed), awaitLoss) {
			<-ctx.Done()
		}
	case why == purposeJoin && known:
		_, _ = s.Write([]byte{replyKnown}) // The path notices a failure.
		session.Join(e.transportOf(s, closed))
	case why == purposeCheck && (known || knownOutbound):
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

// startInbound runs the server's end of a new session in the background. It ends the client's
// previous session, which the client has given up, unless this node has asked it to drain.
func (e *Endpoint) startInbound(client peer.ID, id idspace.ID, t mux.Transport, awaitLoss func(context.Context) error) bool {
	s := mux.New(t, mux.Config{
		Budget: e.serverBudget, AwaitLoss: awaitLoss,
		Lookup: func(guid idspace.ID) (mux.Service, bool) { return e.lookup(guid, client) },
	})
	e.mu.Lock()
	defer e.mu.Unlock()
	previous, exists := e.inbound[client]
	delayed := exists && runID(previous.id[:]) == runID(id[:]) && idspace.Compare(id, previous.id) <= 0
	if delayed || e.draining.Err() != nil || !e.Jobs.Enter() {
		return false
	}
	if exists {
		previous.Abort(errUnknownSession)
	}
	e.inbound[client] = inbound{s, id}
	task := e.serving.Begin()
	go func() {
		defer e.Jobs.Leave()
		defer e.serving.End(task)
		defer e.removeInbound(client, s)
		defer context.AfterFunc(e.draining, s.Drain)()
		_ = s.Run(e.Jobs.Context()) // The session's connections report the error.
	}()
	return true
}

func (e *Endpoint) removeInbound(client peer.ID, s *mux.Session) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.inbound[client].Session == s {
		delete(e.inbound, client)
	}
}

func (e *Endpoint) inboundSessions() (all []*mux.Session) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, in := range e.inbound {
		all = append(all, in.Session)
	}
	return all
}
