package p2p

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/multiformats/go-multistream"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
	"github.com/tapestry-dolr/tapestry/internal/p2p/bulk"
	"github.com/tapestry-dolr/tapestry/internal/p2p/limits"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A session is a long-lived direct stream that carries the connections to a service
// (docs/protocol/services.md). It has its own protocol ID, so that it counts neither against
// maxDirectStreams nor against the resource manager's limits for links.

func sessionProtocol(network string) protocol.ID {
	return protocol.ID("/tapestry/" + network + limits.SessionSuffix)
}

// dedicatedProtocol returns the protocol ID of session streams on connections of their own.
func dedicatedProtocol(network string) protocol.ID {
	return protocol.ID("/tapestry/" + network + "/bulk" + limits.SessionSuffix)
}

func isSession(s network.Stream) bool {
	return strings.HasSuffix(string(s.Protocol()), limits.SessionSuffix)
}

// OpenDedicatedSession is like OpenSession, but the stream gets a TCP connection of its own. That
// requires Config.BulkConns.
func (d *StreamDialer) OpenDedicatedSession(ctx context.Context, server peer.AddrInfo, app string, guid idspace.ID) (network.Stream, error) {
	if !d.cfg.BulkConns || d.gate.allow.isSet() {
		return nil, bulk.ErrUnavailable
	}
	if err := d.cfg.Roster.Check(ctx, records.IDOf(server.ID)); err != nil {
		return nil, err
	}
	s, err := d.bulk.OpenDedicated(ctx, d.withKnownAddrs(server), dedicatedProtocol(d.cfg.Network))
	if err != nil {
		return nil, err
	}
	if err := d.credentials.writeHello(s, records.IDOf(server.ID), app, guid); err != nil {
		s.Reset()
		return nil, err
	}
	return d.newSessionStream(s), nil
}

// SessionInfo describes a session stream.
type SessionInfo struct {
	Relayed  bool
	Source   netip.AddrPort    // the peer's address; invalid if the stream is relayed
	TryWrite func([]byte) bool // see bulk.TryWriter
}

// DescribeSession returns the properties of a session stream.
func DescribeSession(s network.Stream) SessionInfo {
	remote := s.Conn().RemoteMultiaddr()
	info := SessionInfo{Relayed: addrs.IsRelayed(remote), TryWrite: bulk.TryWriter(s)}
	if ip := addrs.IP(remote); !info.Relayed && ip.IsValid() && len(remote) > 1 {
		port, _ := strconv.ParseUint(remote[1].Value(), 10, 16) // 0 for a protocol without ports
		info.Source = netip.AddrPortFrom(ip, uint16(port))
	}
	return info
}

var errCredentials = errors.New("credentials of the server")

// EndsSession reports whether the error of a session stream means that the peer's node has stopped,
// or that either node no longer admits the other.
func EndsSession(err error) bool {
	if reset, ok := errors.AsType[*network.StreamError](err); ok {
		switch reset.ErrorCode {
		case network.StreamShutdown, network.StreamGated, records.CodeNoSecret, records.CodeWrongSecret,
			records.CodeExpired, records.CodeRevoked, records.CodeUntrusted:
			return true
		}
	}
	// A reset with StreamProtocolNegotiationFailed proves nothing: an outage can cause it.
	return errors.Is(err, multistream.ErrNotSupported[protocol.ID]{}) || errors.Is(err, errCredentials) || errors.Is(err, errNotAllowed)
}

// Connected reports whether some peer other than except responds now. It adds probes one by one,
// the newest connection first, because old ones may lead to peers that have restarted.
func (d *StreamDialer) Connected(except peer.ID) bool {
	conns := slices.DeleteFunc(d.host.Conns(), func(c network.Conn) bool {
		return c.RemotePeer() == except || !d.book.Contains(records.IDOf(c.RemotePeer()))
	})
	slices.SortFunc(conns, func(a, b network.Conn) int { return b.Stat().Opened.Compare(a.Stat().Opened) })
	ctx, cancel := context.WithTimeout(d.jobs.Context(), 2*probeTimeout)
	defer cancel()
	var responded atomic.Bool
	for i := 0; i < len(conns) && ctx.Err() == nil; i++ {
		d.jobs.Go(func() {
			if d.conns.responds(conns[i], 2*probeTimeout) {
				responded.Store(true)
				cancel()
			}
		})
		job.Sleep(ctx, probeTimeout/50)
	}
	if len(conns) > 0 {
		<-ctx.Done()
	}
	return responded.Load()
}

// OpenSession opens a stream to the Session handler of an application on a server. The stream
// delivers data only while the server's credentials are valid.
func (d *StreamDialer) OpenSession(ctx context.Context, server peer.AddrInfo, app string, guid idspace.ID) (network.Stream, error) {
	return d.openSession(ctx, app, guid, func(context.Context) (peer.ID, error) {
		d.host.AddAddrs(server.ID, server.Addrs, peerstore.TempAddrTTL)
		d.conns.clearDialBackoff(server.ID) // The caller has a backoff of its own.
		return server.ID, nil
	})
}

// openSession opens a session with the peer that find returns.
func (d *StreamDialer) openSession(ctx context.Context, app string, guid idspace.ID, find func(context.Context) (peer.ID, error)) (network.Stream, error) {
	s, err := d.openBodyStream(ctx, sessionProtocol(d.cfg.Network), app, guid, find)
	if err != nil {
		return nil, err
	}
	return d.newSessionStream(s), nil
}

func (d *StreamDialer) newSessionStream(s network.Stream) *sessionStream {
	session := &sessionStream{Stream: s, gate: d.gate, unprotect: d.host.Hold(s)}
	session.ctx, session.cancel = context.WithCancel(context.Background())
	return session
}

// sessionStream is an outbound session, which its owner must end with Reset.
type sessionStream struct {
	network.Stream
	gate      *admissionControl
	unprotect func()
	ctx       context.Context // canceled by Reset
	cancel    context.CancelFunc
	admitted  bool // only Read uses it
}

// Read first checks the server's hello. Doing so in OpenSession would cost a round trip.
func (s *sessionStream) Read(p []byte) (int, error) {
	if !s.admitted {
		hello, err := readBodyHello(s.Stream)
		if err != nil {
			return 0, err
		}
		credentials := credentialsIn(hello)
		context.AfterFunc(s.ctx, s.gate.admitted.add(s, credentials))
		if err := s.gate.checkAdmitted(credentials, s.Conn().RemotePeer()); err != nil {
			return 0, fmt.Errorf("%w: %w", errCredentials, err)
		}
		s.admitted = true
	}
	return s.Stream.Read(p)
}

func (s *sessionStream) Reset() error {
	s.cancel()
	s.unprotect()
	return s.Stream.Reset()
}

// CloseDeadConns closes the connections to p that no longer respond, so that the next stream does
// not use one that leads to a previous run of p.
func (d *StreamDialer) CloseDeadConns(p peer.ID) {
	d.conns.closeDeadConns(p, d.book.Generation(records.IDOf(p)))
}

func (srv *StreamServer) serveSession(ctx context.Context, h Handler, hello *wire.StreamHello, s network.Stream) error {
	if h.Session == nil {
		return &fault{reason: faultBodyApp, code: BodyNoHandler}
	}
	if s.Protocol() != sessionProtocol(srv.cfg.Network) {
		defer srv.dedicatedStreams.add(allPeers, -1)
		if srv.dedicatedStreams.add(allPeers, 1) > maxDedicated {
			return &fault{reason: faultBodyBusy, code: BodyBusy}
		}
	}
	if err := writeBodyHello(s, srv.credentials.sessionReply(hello)); err != nil {
		return nil // The client has gone.
	}
	defer srv.host.Hold(s)()
	h.Session(ctx, wire.ID(hello.Guid), s)
	return nil
}
