package nat

import (
	"bufio"
	"context"
	"errors"
	"io"
	"time"

	"github.com/libp2p/go-libp2p/core/event"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/p2p/protocol/identify"
	identifypb "github.com/libp2p/go-libp2p/p2p/protocol/identify/pb"
	"github.com/multiformats/go-multiaddr"
	"github.com/multiformats/go-multistream"
	"google.golang.org/protobuf/encoding/protodelim"

	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
)

// observeProtocol tells a host from which address its packets come now. A QUIC connection survives
// a change of that address, and libp2p's identify protocol keeps reporting the first one.
const observeProtocol protocol.ID = "/tapestry/observe/1.0.0"

const (
	// exchangeTimeout bounds an exchange of addresses, which takes two round trips.
	exchangeTimeout = 5 * time.Second
	// maxObservedSize is the size limit of an observed address, in bytes.
	maxObservedSize = 64
)

// serveObservation responds once the peer has closed its half of s. The peer has then received a
// packet, so QUIC has switched to its current address.
func serveObservation(s network.Stream) {
	s.SetDeadline(time.Now().Add(exchangeTimeout))
	if _, err := s.Read(make([]byte, 1)); err != io.EOF {
		s.Reset()
		return
	}
	s.Write(addrs.Remote(s.Conn()).Bytes())
	s.Close()
}

// requestObservation returns the address at which the peer of c sees this host.
func requestObservation(ctx context.Context, c network.Conn) (multiaddr.Multiaddr, error) {
	ctx, cancel := context.WithTimeout(ctx, exchangeTimeout)
	defer cancel()
	s, err := openStream(ctx, c, observeProtocol)
	if err != nil {
		return nil, err
	}
	if err := s.CloseWrite(); err != nil {
		return nil, err
	}
	raw, err := io.ReadAll(io.LimitReader(s, maxObservedSize))
	if err != nil {
		return nil, err
	}
	a, err := multiaddr.NewMultiaddrBytes(raw)
	if err != nil || !addrs.IP(a).IsValid() || addrs.Short(a) == "" {
		return nil, errors.New("the observed address is not a QUIC or TCP address")
	}
	return a, nil
}

// maxIdentifySize is libp2p's size limit of a message of the identify protocol, in bytes.
const maxIdentifySize = 8 << 10

// repeatIdentify asks p at which address it sees this host, if their connection is older than the
// node. libp2p has then reported that before the node was listening, and has not kept it.
func (t *Traversal) repeatIdentify(ctx context.Context, p peer.ID) {
	c, seen := t.observedConn(p)
	if c == nil || seen != nil || c.Stat().Opened.After(t.startedAt) {
		return
	}
	s, err := openStream(ctx, c, identify.ID)
	if err != nil {
		return
	}
	var reply identifypb.Identify
	if (protodelim.UnmarshalOptions{MaxSize: maxIdentifySize}).UnmarshalFrom(bufio.NewReader(s), &reply) != nil {
		return
	}
	if seen, err := multiaddr.NewMultiaddrBytes(reply.ObservedAddr); err == nil {
		t.own.remember(event.EvtPeerIdentificationCompleted{Peer: p, Conn: c, ObservedAddr: seen})
	}
}

// openStream opens a stream on c and negotiates its protocol. The stream is reset when ctx is done.
func openStream(ctx context.Context, c network.Conn, id protocol.ID) (network.Stream, error) {
	s, err := c.NewStream(network.WithAllowLimitedConn(ctx, "nat"))
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { s.Reset() })
	if err := s.SetProtocol(id); err != nil {
		return nil, err
	}
	return s, multistream.SelectProtoOrFail(id, s)
}
