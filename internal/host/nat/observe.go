package nat

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/multiformats/go-multiaddr"
	"github.com/multiformats/go-multistream"

	"github.com/tapestry-dolr/tapestry/internal/host/addrs"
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
