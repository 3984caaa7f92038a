package limits

import (
	"time"

	logging "github.com/ipfs/go-log/v2"
	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/p2p/net/connmgr"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"
)

var logger = logging.Logger("tapestry/net")

// HostOptions returns options for a host whose node has at most maxLinks links. They set a
// resource manager with room for them, and a connection manager that does not trim them.
// libp2p's own limits allow 8 connections per IPv4 address. That is too few for overlays whose
// nodes share a machine or a gateway.
func HostOptions(maxLinks int) (libp2p.Option, error) {
	rm, err := ResourceManager(maxLinks)
	if err != nil {
		return nil, err
	}
	low := max(minHighWater, 2*maxLinks)
	// Who joins by a seed leaves a connection there. When a thousand machines start together, it must
	// not stay for libp2p's minute.
	cm, err := connmgr.NewConnManager(low, low+low/2, connmgr.WithGracePeriod(20*time.Second))
	if err != nil {
		rm.Close()
		return nil, err
	}
	return libp2p.ChainOptions(libp2p.ResourceManager(rm), libp2p.ConnectionManager(cm), patientDials, dialsThatGoOn), nil
}

// patientDials makes libp2p try the addresses of a peer one after the other. By default it tries
// the next one after 30 ms on a local network. On a busy machine a handshake takes longer, and a
// second one slows down both. The user's own options on dialing take precedence, because they
// come later.
func patientDials(cfg *libp2p.Config) error {
	cfg.SwarmOpts = append([]swarm.Option{swarm.WithDialRanker(rankPatiently)}, cfg.SwarmOpts...)
	return nil
}

// dialsThatGoOn turns off libp2p's search for black holes. After a hundred dials over UDP or IPv6
// that failed, libp2p lets only every hundredth through. A node that was cut off for hours, and
// dials a few peers a minute, then needed half an hour to come back.
func dialsThatGoOn(cfg *libp2p.Config) error {
	if !cfg.CustomUDPBlackHoleSuccessCounter {
		cfg.UDPBlackHoleSuccessCounter, cfg.CustomUDPBlackHoleSuccessCounter = nil, true
	}
	if !cfg.CustomIPv6BlackHoleSuccessCounter {
		cfg.IPv6BlackHoleSuccessCounter, cfg.CustomIPv6BlackHoleSuccessCounter = nil, true
	}
	return nil
}

// localDelay is how long an address on a local network is tried before the next one.
const localDelay = 600 * time.Millisecond

func rankPatiently(addrs []multiaddr.Multiaddr) []network.AddrDelay {
	ranked := swarm.DefaultDialRanker(addrs)
	for i, a := range ranked {
		if manet.IsPrivateAddr(a.Addr) {
			ranked[i].Delay = a.Delay * (localDelay / swarm.PrivateTCPDelay)
		}
	}
	return ranked
}
