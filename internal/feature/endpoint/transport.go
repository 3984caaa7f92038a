package endpoint

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/mux"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// sessionApp is the application of the streams of sessions. Their GUID identifies the session.
const sessionApp = App + "/2"

// errNoSessions means that the peer has not started its endpoint, or has closed it.
var errNoSessions = fmt.Errorf("%w: the peer accepts no sessions", mux.ErrLost)

// A purpose is the first byte of such a stream.
type purpose byte

const (
	purposeStart purpose = iota + 1 // the stream is the first path of a new session
	purposeJoin                     // it is a further path
	purposeCheck                    // either end asks whether the other still has the session
)

// The replies to purposeJoin and purposeCheck.
const (
	replyUnknown byte = iota
	replyKnown
)

const (
	// handshakeTimeout bounds the wait for the purpose of a stream, and for the reply to it.
	handshakeTimeout = 5 * time.Second
	// findTimeout bounds a lookup of the addresses of an unresponsive peer.
	findTimeout = 3 * time.Second
)

var errUnknownSession = fmt.Errorf("%w: the peer has restarted, or its grace has expired", mux.ErrLost)

// transportOf adapts a stream to package mux. It calls closed when mux is done with the stream.
func (e *Endpoint) transportOf(s network.Stream, closed func()) mux.Transport {
	info := overlay.DescribeSession(s)
	t := mux.Transport{ReadWriteCloser: stream{s, e.Jobs.Context(), closed}, Source: info.Source, TryWrite: info.TryWrite}
	if info.Relayed {
		t.Kind = mux.Relayed
	}
	return t
}

type stream struct {
	network.Stream
	running context.Context // canceled when the node stops
	closed  func()
}

// Close resets the stream, because package mux has its own way to end a session gracefully.
func (s stream) Close() error {
	defer s.closed()
	if s.running.Err() != nil {
		s.ResetWithError(network.StreamShutdown)
	}
	return s.Reset()
}

func (s stream) Read(p []byte) (int, error) {
	n, err := s.Stream.Read(p)
	if err != nil {
		err = classify(err)
	}
	return n, err
}

// classify converts the error of a stream. The result does not wrap it, because it is no timeout
// and no EOF of a connection.
func classify(err error) error {
	var code network.StreamErrorCode
	if reset, ok := errors.AsType[*network.StreamError](err); ok {
		code = reset.ErrorCode
	}
	switch {
	case code == overlay.CodeNoHandler:
		return errNoSessions
	case overlay.EndsSession(err):
		return fmt.Errorf("%w: %v", mux.ErrLost, err)
	}
	return fmt.Errorf("path lost: %v", err)
}

// An opener opens a stream for a session, like p2p.StreamDialer.OpenSession.
type opener func(ctx context.Context, to peer.AddrInfo, app string, guid idspace.ID) (network.Stream, error)

// handshake opens a stream for an existing session, and waits until the peer has confirmed that.
func handshake(ctx context.Context, open opener, to peer.AddrInfo, id idspace.ID, why purpose) (network.Stream, error) {
	s, err := open(ctx, to, sessionApp, id)
	if err != nil {
		return nil, classify(err)
	}
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { s.Reset() })
	_, _ = s.Write([]byte{byte(why)}) // The read reports a failure, with the peer's reason.
	reply, err := readByte(s)
	switch {
	case !stop():
		err = ctx.Err()
	case err != nil:
		err = classify(err)
	case reply != replyKnown:
		err = errUnknownSession
	default:
		return s, nil
	}
	s.Reset()
	return nil, err
}

func readByte(r io.Reader) (byte, error) {
	var b [1]byte
	_, err := io.ReadFull(r, b[:])
	return b[0], err
}

// retryBackoff gives the pauses between attempts to reach an unresponsive peer.
var retryBackoff = job.Backoff{Min: 100 * time.Millisecond, Max: 2 * time.Second}

// relocate prepares another attempt to reach a peer, which may have moved or restarted. It returns
// the peer's addresses, or none.
func (e *Endpoint) relocate(ctx context.Context, p peer.ID) peer.AddrInfo {
	if ctx.Err() != nil {
		return peer.AddrInfo{ID: p}
	}
	e.node.P2P.StreamDialer.CloseDeadConns(p)
	ctx, cancel := context.WithTimeout(ctx, findTimeout)
	defer cancel()
	found, _ := e.peers.Find(ctx, p) // The known addresses may still work.
	found.ID = p
	return found
}

// openStream opens a session stream to a peer. Without addresses, it looks the peer up.
func (e *Endpoint) openStream(ctx context.Context, to peer.AddrInfo, id idspace.ID) (_ network.Stream, err error) {
	if _, record := e.node.P2P.PeerInfo(overlay.IDOf(to.ID)); record == nil && len(to.Addrs) == 0 {
		to, err = e.peers.Find(ctx, to.ID)
		if err != nil {
			return nil, err
		}
	}
	return e.node.P2P.StreamDialer.OpenSession(ctx, to, sessionApp, id)
}
