package dialback

import (
	"crypto/rand"
	"sync"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/connmgr"
	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/p2p/host/peerstore/pstoremem"

	"github.com/tapestry-dolr/tapestry/internal/host/hostconfig"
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
