package p2p

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/core/protocol"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/frame"
	"github.com/tapestry-dolr/tapestry/internal/host/limits"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// maxBodyHello is the maximum size of the hello of a direct stream, in bytes.
const maxBodyHello = wire.MaxApp + idspace.Size + wire.MaxRecord + 32

// Error codes with which a node resets a direct stream. They extend the codes of libp2p
// (docs/protocol/extensions.md §8).
const (
	BodyNoHandler network.StreamErrorCode = 0x7a01 // the application has no stream handler
	BodyBusy      network.StreamErrorCode = 0x7a02 // maxDirectStreams streams are already being served
	BodyFailed    network.StreamErrorCode = 0x7a03 // the handler panicked
	BodyNotServed network.StreamErrorCode = 0x7a04 // the server does not publish the object
)

// ErrNoAddress means that no address of a node is known.
var ErrNoAddress = errors.New("no address of the node is known")

// Faults of direct streams.
const (
	faultBodyHello = "malformed hello of a direct stream"
	faultBodyApp   = "no handler for a direct stream"
	faultBodyBusy  = "too many direct streams"
	faultBodyPanic = "stream handler panicked"
	faultBodyStale = "direct stream for an object that is not published"
)

// OpenStream opens a direct stream to an application on a server, to transfer the content (the
// "body") of an object (docs/protocol/extensions.md §8). Unlike sending a message, it dials the
// server if necessary. record is the server's node record, which supplies its addresses, or nil. If
// the server refuses the stream, reading from it fails with one of the codes above.
func (n *Node) OpenStream(ctx context.Context, server idspace.ID, record *wire.SignedRecord, app string, guid idspace.ID) (network.Stream, error) {
	return n.openBodyStream(ctx, n.bodyProtocol, app, guid, n.finder(server, record))
}

// OpenConfirmedStream is like OpenStream, but the server confirms the stream before any data, and
// only if it publishes the object. The caller must call AwaitConfirmed first. The server's record
// must advertise wire.ConfirmedStreams.
func (n *Node) OpenConfirmedStream(ctx context.Context, server idspace.ID, record *wire.SignedRecord, app string, guid idspace.ID) (network.Stream, error) {
	return n.openBodyStream(ctx, n.objectProtocol, app, guid, n.finder(server, record))
}

// finder returns a function that makes a server dialable at the addresses in its record.
func (n *Node) finder(server idspace.ID, record *wire.SignedRecord) func(context.Context) (peer.ID, error) {
	return func(ctx context.Context) (peer.ID, error) {
		if record != nil {
			if err := n.verifier.Verify(ctx, record, nil); err != nil {
				return "", fmt.Errorf("record of %s: %w", server.Short(), err)
			}
		}
		p, ok := n.book.Peer(server)
		if !ok {
			return "", fmt.Errorf("%s: %w", server.Short(), ErrNoAddress)
		}
		return p, nil
	}
}

// OpenStreamTo is like OpenStream, but the caller supplies the server's addresses.
func (n *Node) OpenStreamTo(ctx context.Context, server peer.AddrInfo, app string, guid idspace.ID) (network.Stream, error) {
	if s := n.openBulkStream(ctx, server, app, guid); s != nil {
		return s, nil
	}
	return n.openBodyStream(ctx, n.bodyProtocol, app, guid, func(context.Context) (peer.ID, error) {
		n.host.Peerstore().AddAddrs(server.ID, server.Addrs, peerstore.TempAddrTTL)
		return server.ID, nil
	})
}

// openBodyStream opens a direct stream to the peer that find returns.
func (n *Node) openBodyStream(ctx context.Context, proto protocol.ID, app string, guid idspace.ID, find func(context.Context) (peer.ID, error)) (network.Stream, error) {
	if !n.jobs.Enter() {
		return nil, ErrClosed
	}
	defer n.jobs.Leave()
	ctx, cancel := n.cfg.withTimeout(ctx)
	defer cancel()
	defer context.AfterFunc(n.jobs.Context(), cancel)()
	p, err := find(ctx)
	if err != nil {
		return nil, err
	}
	server := records.IDOf(p)
	if err := n.connectForStream(ctx, p); err != nil {
		n.counts.limit(err)
		return nil, err
	}
	s, err := n.conns.openStream(network.WithAllowLimitedConn(ctx, "direct stream"), p, proto)
	if err != nil {
		n.counts.limit(err)
		return nil, err
	}
	if err := writeBodyHello(s, n.bodyHello(server, app, guid)); err != nil {
		s.Reset()
		return nil, err
	}
	return n.traversal.Track(s), nil
}

// bodyHello returns the hello of a direct stream. It includes this node's credentials only if the
// server has some too, because older versions reject a hello of that size.
func (n *Node) bodyHello(server idspace.ID, app string, guid idspace.ID) *wire.StreamHello {
	hello := &wire.StreamHello{App: app, Guid: guid[:]}
	own, theirs := n.selfRecord.Credentials(), records.CredentialsOf(n.book.Record(server))
	if theirs.Certificate != nil || n.gate.Certificates.Required() {
		hello.Admission = own.Certificate
	}
	if len(theirs.Proofs) > 0 || n.gate.Secrets.Required() || !n.book.Contains(server) {
		hello.Proofs = own.Proofs
	}
	return hello
}

// AwaitAccepted waits until the server has accepted the protocol of a stream returned by
// OpenStream. This proves that the server is alive, which an open connection does not.
func AwaitAccepted(ctx context.Context, s network.Stream) error {
	return awaitRead(ctx, s, func() error {
		_, err := s.Read(nil) // A zero-length read completes the protocol negotiation.
		return err
	})
}

// AwaitConfirmed waits until the server has confirmed a stream returned by OpenConfirmedStream.
func AwaitConfirmed(ctx context.Context, s network.Stream) error {
	return awaitRead(ctx, s, func() error {
		_, err := io.ReadFull(s, make([]byte, 1))
		return err
	})
}

// awaitRead calls read, and resets s if ctx is done first.
func awaitRead(ctx context.Context, s network.Stream, read func() error) error {
	ended := context.AfterFunc(ctx, func() { s.Reset() })
	err := read()
	if !ended() {
		return context.Cause(ctx)
	}
	return err
}

// RefuseStreams stops accepting direct streams.
func (n *Node) RefuseStreams() {
	n.refuseStreams.Do(func() { // After Close, another node may own the protocols.
		n.host.RemoveStreamHandler(n.bodyProtocol)
		n.host.RemoveStreamHandler(n.objectProtocol)
		n.host.RemoveStreamHandler(n.sessionProtocol)
		n.host.RemoveStreamHandler(bulkProtocol(n.cfg.Network))
		n.host.RemoveStreamHandler(dedicatedProtocol(n.cfg.Network))
	})
}

// AwaitStreams waits for the stream handlers that are running now. If ctx is done first, it returns
// the number of those that have not returned.
func (n *Node) AwaitStreams(ctx context.Context) (running int) {
	return n.apps.runningStreams.Wait(ctx)
}

// writeBodyHello writes the hello of a direct stream.
func writeBodyHello(s io.Writer, hello *wire.StreamHello) error {
	b, err := frame.Marshal(hello)
	if err != nil {
		return err
	}
	_, err = s.Write(b)
	return err
}

// readBodyHello reads the hello of a direct stream without consuming any bytes after it.
func readBodyHello(s io.Reader) (*wire.StreamHello, error) {
	size, err := frame.ReadSize(s, maxBodyHello)
	if err != nil {
		return nil, err
	}
	body := make([]byte, size)
	if _, err := io.ReadFull(s, body); err != nil {
		return nil, err
	}
	hello := new(wire.StreamHello)
	if err := proto.Unmarshal(body, hello); err != nil {
		return nil, err
	}
	if len(hello.Guid) != idspace.Size || len(hello.App) > wire.MaxApp {
		return nil, fmt.Errorf("hello for an app of %d bytes and a guid of %d", len(hello.App), len(hello.Guid))
	}
	return hello, nil
}

// acceptBody serves a direct stream that a peer has opened.
func (n *Node) acceptBody(s network.Stream) {
	if !n.jobs.Enter() {
		s.ResetWithError(network.StreamShutdown)
		return
	}
	defer n.jobs.Leave()
	defer n.apps.runningStreams.End(n.apps.runningStreams.Begin())
	// Reset the stream when the node closes, so that Close does not wait for a peer.
	defer context.AfterFunc(n.jobs.Context(), func() { s.ResetWithError(network.StreamShutdown) })()
	if err := n.serveBody(s); err != nil {
		n.faults.rejectStream(s, err)
		return
	}
	s.Close()
}

func (n *Node) serveBody(s network.Stream) error {
	if err := n.cfg.checkPeer(s.Conn().RemotePeer()); err != nil {
		return err
	}
	if err := limits.Reserve(s); err != nil {
		return &fault{faultLimit, network.StreamResourceLimitExceeded, err}
	}
	ctx, cancel := context.WithCancel(n.jobs.Context())
	defer cancel()
	s.SetReadDeadline(time.Now().Add(helloTimeout))
	hello, err := readBodyHello(s)
	if err != nil {
		return violation(faultBodyHello, err)
	}
	s.SetReadDeadline(time.Time{})
	credentials := records.Credentials{Certificate: hello.Admission, Proofs: hello.Proofs}
	defer n.gate.admitted.add(s, credentials)()
	if f := n.gate.checkCredentials(credentials, s.Conn().RemotePeer()); f != nil {
		return f
	}
	if hello.App == credentialsApp {
		n.gate.admitted.renew(s.Conn().RemotePeer(), credentials)
		return nil
	}
	h := n.apps.handler(hello.App)
	if isSession(s) {
		return n.serveSession(ctx, h, hello, s)
	}
	if h.Stream == nil {
		return &fault{reason: faultBodyApp, code: BodyNoHandler}
	}
	select {
	case n.apps.streams <- struct{}{}:
		defer func() { <-n.apps.streams }()
	default:
		return &fault{reason: faultBodyBusy, code: BodyBusy}
	}
	if s.Protocol() == n.objectProtocol {
		if !n.publishes(hello) {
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

// publishes reports whether this node publishes the object that a stream is for.
func (n *Node) publishes(hello *wire.StreamHello) (yes bool) {
	n.Inspect(func(core *node.Node) { yes = core.Publishes(pointers.Key{GUID: wire.ID(hello.Guid), App: hello.App}) })
	return yes
}
