package dialback

import (
	"crypto/rand"
	"errors"
	"slices"
	"sync"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/connmgr"
	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/p2p/host/peerstore/pstoremem"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/tapestry-dolr/tapestry/internal/p2p/hostconfig"
)

// servers maps the network of each open host to its *Server. Only a host's constructor knows its
// transports, and a libp2p host cannot carry a value from there to the node.
var servers sync.Map

// HostOption gives a host a Server, unless its AutoNAT service is disabled.
func HostOption(cfg *libp2p.Config) error {
	return hostconfig.OnCreate(cfg, func(h host.Host) (undo func()) {
		if cfg.EnableService {
			srv := newServer(func() (host.Host, error) { return newDialer(cfg) })
			if g := cfg.ConnectionGater; g != nil {
				srv.allows = g.InterceptAddrDial
			}
			servers.Store(h.Network(), srv)
		}
		return func() { servers.Delete(h.Network()) }
	})
}

// ServerOf returns the Server of h, or nil if it has none.
func ServerOf(h host.Host) *Server {
	v, _ := servers.Load(h.Network())
	srv, _ := v.(*Server)
	return srv
}

// PlainServer returns a Server for a host whose configuration is unknown. It dials with libp2p's
// default transports. So a host without QUIC gets none: it may have a swarm key, or use a proxy.
func PlainServer(h host.Host) *Server {
	own, ok := h.Network().(*swarm.Swarm)
	if !ok || own.TransportForDialing(anyQUIC) == nil {
		return nil
	}
	srv := newServer(func() (host.Host, error) {
		if !listensOnMachine(own) {
			return nil, errors.New("the host does not use this machine's network")
		}
		var cfg libp2p.Config
		if err := cfg.Apply(libp2p.DefaultTransports, libp2p.DefaultSecurity, libp2p.DefaultMuxers); err != nil {
			return nil, err
		}
		return newDialer(&cfg)
	})
	srv.allows = own.CanDial
	return srv
}

var anyQUIC = multiaddr.StringCast("/ip4/192.0.2.1/udp/1/quic-v1")

// listensOnMachine reports whether n listens on an external interface, unlike a simulated host.
func listensOnMachine(n network.Network) bool {
	local, _ := manet.InterfaceMultiaddrs() // An unspecified address needs none.
	return slices.ContainsFunc(n.ListenAddresses(), func(a multiaddr.Multiaddr) bool {
		return manet.IsIPUnspecified(a) || (multiaddr.Contains(local, a[:1]) && !manet.IsIPLoopback(a))
	})
}

// newDialer returns a dial-only host with a new identity and the transports of cfg.
func newDialer(cfg *libp2p.Config) (host.Host, error) {
	key, _, err := crypto.GenerateEd25519Key(rand.Reader)
	if err != nil {
		return nil, err
	}
	store, err := pstoremem.NewPeerstore()
	if err != nil {
		return nil, err
	}
	dialer := libp2p.Config{
		Transports: cfg.Transports, Muxers: cfg.Muxers, SecurityTransports: cfg.SecurityTransports, Insecure: cfg.Insecure, PSK: cfg.PSK,
		ConnectionGater: cfg.ConnectionGater, PeerKey: key, Peerstore: store,
		ResourceManager: &network.NullResourceManager{}, ConnManager: connmgr.NullConnMgr{},
		DisableMetrics: true, DisablePing: true, DisableIdentifyAddressDiscovery: true,
	}
	return dialer.NewNode()
}
