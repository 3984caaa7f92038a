package transports

import (
	"reflect"

	"github.com/libp2p/go-libp2p/core/connmgr"
	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/pnet"
	"github.com/libp2p/go-libp2p/core/transport"
	libp2pquic "github.com/libp2p/go-libp2p/p2p/transport/quic"
	"github.com/libp2p/go-libp2p/p2p/transport/quicreuse"
	"github.com/quic-go/quic-go"
)

// newQUIC returns libp2p's QUIC transport without path MTU discovery, whose probes are almost half
// of a new connection's bytes (docs/design/connections.md#packet-size).
func newQUIC(key crypto.PrivKey, sockets *quicreuse.ConnManager, psk pnet.PSK, gater connmgr.ConnectionGater,
	resources network.ResourceManager, opts ...libp2pquic.Option,
) (transport.Transport, error) {
	sockets.ClientConfig().DisablePathMTUDiscovery = true
	if cfg := serverConfig(sockets); cfg != nil {
		cfg.DisablePathMTUDiscovery = true
	}
	return libp2pquic.NewTransport(key, sockets, psk, gater, resources, opts...)
}

// serverConfig returns the configuration of inbound connections, for which libp2p has no accessor.
// It returns nil if the program is built with a version of libp2p that lacks the field.
func serverConfig(sockets *quicreuse.ConnManager) *quic.Config {
	field := reflect.ValueOf(sockets).Elem().FieldByName("serverConfig")
	if !field.IsValid() || field.Type() != reflect.TypeFor[*quic.Config]() {
		return nil
	}
	return (*quic.Config)(field.UnsafePointer())
}
