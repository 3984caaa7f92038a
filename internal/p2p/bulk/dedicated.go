package bulk

import (
	"context"
	"slices"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/core/sec"
	"github.com/libp2p/go-libp2p/core/transport"
	"github.com/libp2p/go-libp2p/p2p/host/eventbus"
	"github.com/libp2p/go-libp2p/p2p/host/peerstore/pstoremem"
	"github.com/libp2p/go-libp2p/p2p/muxer/yamux"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/libp2p/go-libp2p/p2p/net/upgrader"
	libp2ptls "github.com/libp2p/go-libp2p/p2p/security/tls"
	"github.com/libp2p/go-libp2p/p2p/transport/tcp"
	"github.com/multiformats/go-multiaddr"
	"github.com/multiformats/go-multistream"
)

// OpenDedicated opens a stream to server on a new connection, which carries no other. The caller
// must end it with Reset.
func (d *Dialer) OpenDedicated(ctx context.Context, server peer.AddrInfo, p protocol.ID) (network.Stream, error) {
	addrs := tcpAddrs(server.Addrs)
	if len(addrs) == 0 {
		return nil, ErrUnavailable
	}
	own, err := newSwarm()
	if err != nil {
		return nil, err
	}
	own.Peerstore().AddAddrs(server.ID, addrs, peerstore.TempAddrTTL)
	raw, err := own.NewStream(ctx, server.ID)
	if err != nil {
		closeSwarm(own)
		return nil, err
	}
	s := dedicatedStream{raw, multistream.NewMSSelect(raw, p), own}
	start, err := delegation(d.key, own.LocalPeer(), server.ID)
	if err == nil {
		_, err = s.Write(start)
	}
	if err != nil {
		s.Reset()
		return nil, err
	}
	return s, nil
}

func tcpAddrs(all []multiaddr.Multiaddr) []multiaddr.Multiaddr {
	return slices.DeleteFunc(slices.Clone(all), func(a multiaddr.Multiaddr) bool {
		return len(a) != 2 || a[1].Code() != multiaddr.P_TCP
	})
}

// newSwarm returns a swarm with a new identity, which dials TCP and accepts no streams.
func newSwarm() (*swarm.Swarm, error) {
	key, _, err := crypto.GenerateKeyPair(crypto.Ed25519, 0)
	if err != nil {
		return nil, err
	}
	id, err := peer.IDFromPrivateKey(key)
	if err != nil {
		return nil, err
	}
	t, err := newTransport(key)
	if err != nil {
		return nil, err
	}
	store, err := pstoremem.NewPeerstore()
	if err != nil {
		return nil, err
	}
	s, err := swarm.NewSwarm(id, store, eventbus.NewBus())
	if err != nil {
		store.Close()
		return nil, err
	}
	s.SetStreamHandler(func(s network.Stream) { s.Reset() })
	if err := s.AddTransport(t); err != nil {
		closeSwarm(s)
		return nil, err
	}
	return s, nil
}

func newTransport(key crypto.PrivKey) (transport.Transport, error) {
	muxers := []upgrader.StreamMuxer{{ID: SingleID, Muxer: Single{}}, {ID: yamux.ID, Muxer: yamux.DefaultTransport}}
	security, err := NewTLS(libp2ptls.ID, key, muxers)
	if err != nil {
		return nil, err
	}
	u, err := upgrader.New([]sec.SecureTransport{security}, muxers, nil, nil, nil)
	if err != nil {
		return nil, err
	}
	return tcp.NewTCPTransport(u, nil, nil, tcp.DisableReuseport())
}

func closeSwarm(s *swarm.Swarm) {
	s.Close()
	s.Peerstore().Close()
}

// A dedicatedStream owns the swarm of its connection.
type dedicatedStream struct {
	network.Stream
	negotiated multistream.LazyConn
	swarm      *swarm.Swarm
}

func (s dedicatedStream) Read(p []byte) (int, error)  { return s.negotiated.Read(p) }
func (s dedicatedStream) Write(p []byte) (int, error) { return s.negotiated.Write(p) }

func (s dedicatedStream) Reset() error {
	defer closeSwarm(s.swarm)
	return s.Stream.Reset()
}
