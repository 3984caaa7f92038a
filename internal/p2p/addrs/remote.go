package addrs

import (
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/p2p/transport/quicreuse"
	"github.com/multiformats/go-multiaddr"
	"github.com/quic-go/quic-go"
)

// Remote returns the address at which the peer of c is now. A QUIC connection migrates when that
// changes, while c.RemoteMultiaddr remains the address of the handshake. QUIC validates a new
// address first, so a peer cannot name that of a third party.
func Remote(c network.Conn) multiaddr.Multiaddr {
	var q *quic.Conn
	if c.As(&q) && Short(c.RemoteMultiaddr()) != "" {
		if a, err := quicreuse.ToQuicMultiaddr(q.RemoteAddr(), quic.Version1); err == nil {
			return a
		}
	}
	return c.RemoteMultiaddr()
}
