package endpoint

import (
	"context"
	"encoding/binary"
	"errors"
	"net"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/mux"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// A runID begins the IDs of all sessions that one run of a client starts.
type runID [8]byte

func (e *Endpoint) nextSessionID() (id idspace.ID) {
	n := copy(id[:], e.run[:])
	binary.BigEndian.PutUint64(id[n:], e.sessions.Add(1))
	return id
}

func (e *Endpoint) outboundSessions() (all []*mux.Session) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, o := range e.outbound {
		all = append(all, o.session)
	}
	return all
}

// An outbound is the client's end of a session. It implements mux.Dialer.
type outbound struct {
	endpoint *Endpoint
	peer     peer.ID
	id       idspace.ID

	started chan struct{} // closed when session or err is set
	session *mux.Session
	err     error

	// Endpoint.mu guards the remaining fields.
	to        peer.AddrInfo
	interrupt context.CancelCauseFunc // ends the current attempt to resume; may be nil
}

// Connect returns a channel to a replica, which may be this node, once that has responded. All
// channels to a node share one session.
func (e *Endpoint) Connect(ctx context.Context, replica peer.AddrInfo, target mux.Target) (*mux.Channel, error) {
	ch, err := e.channel(ctx, replica, target)
	if err != nil {
		return nil, err
	}
	for {
		if status, err := ch.Status(); status.Ready || err != nil {
			return ch, err
		}
		select {
		case <-ch.Changed:
		case <-ctx.Done():
			ch.Abort(mux.ErrUnresponsive)
		}
	}
}

// channel adds a channel to the current session with a replica, or starts a session.
func (e *Endpoint) channel(ctx context.Context, replica peer.AddrInfo, target mux.Target) (*mux.Channel, error) {
	for {
		o, isNew := e.outboundTo(replica)
		if isNew {
			return o.start(ctx, target)
		}
		select {
		case <-o.started:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		if o.err != nil && !errors.Is(o.err, context.Canceled) {
			return nil, o.err
		}
		if o.err == nil {
			if ch := o.session.Channel(target); ch != nil {
				return ch, nil
			}
		}
		o.retire()
	}
}

func (e *Endpoint) outboundTo(replica peer.AddrInfo) (o *outbound, isNew bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if o := e.current[replica.ID]; o != nil {
		return o, false
	}
	o = &outbound{endpoint: e, id: e.nextSessionID(), peer: replica.ID, to: replica, started: make(chan struct{})}
	e.current[o.peer] = o
	return o, true
}

// retire makes the next channel to the peer start another session.
func (o *outbound) retire() {
	e := o.endpoint
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.current[o.peer] == o {
		delete(e.current, o.peer)
	}
}

// start opens the session, serves it in the background, and returns its first channel.
func (o *outbound) start(ctx context.Context, target mux.Target) (*mux.Channel, error) {
	defer close(o.started)
	t, err := o.firstPath(ctx)
	if err != nil {
		o.err = err
		o.retire()
		return nil, err
	}
	e := o.endpoint
	cfg := mux.Config{Budget: e.clientBudget}
	if o.peer != e.Self {
		cfg.Dialer = o
	}
	o.session = mux.New(t, cfg)
	ch := o.session.Channel(target)
	e.mu.Lock()
	e.outbound[o.id] = o
	e.mu.Unlock()
	serve := func() {
		_ = o.session.Run(e.Jobs.Context()) // The session's channels report the error.
		o.retire()
		e.mu.Lock()
		defer e.mu.Unlock()
		delete(e.outbound, o.id)
	}
	if !e.Jobs.Go(serve) {
		serve()
	}
	return ch, nil
}

func (o *outbound) firstPath(ctx context.Context) (mux.Transport, error) {
	e := o.endpoint
	if o.peer == e.Self {
		client, server := net.Pipe()
		if !e.startInbound(e.Self, o.id, mux.Transport{ReadWriteCloser: server}, nil) {
			return mux.Transport{}, mux.Draining
		}
		return mux.Transport{ReadWriteCloser: client}, nil
	}
	s, err := e.openStream(ctx, o.addrs(), o.id)
	if err != nil {
		return mux.Transport{}, err
	}
	_, _ = s.Write([]byte{byte(purposeStart)}) // The path notices a failure, with the peer's reason.
	return e.transportOf(s, func() {}), nil
}

// CloseDeadConns prepares a new session with a replica whose previous one became unresponsive.
func (e *Endpoint) CloseDeadConns(replica peer.ID) {
	_, _, _ = e.probes.Do(string(replica), func() (any, error) { // A node may have many services.
		e.node.P2P.StreamDialer.CloseDeadConns(replica)
		return nil, nil
	})
}

// Connected reports whether this node reaches some peer other than the given one.
func (e *Endpoint) Connected(except peer.ID) bool {
	connected, _, _ := e.probes.Do("except "+string(except), func() (any, error) { return e.node.P2P.StreamDialer.Connected(except), nil })
	return connected.(bool)
}
