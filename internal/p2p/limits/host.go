package limits

import (
	"time"

	logging "github.com/ipfs/go-log/v2"
	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/p2p/net/connmgr"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
)

var logger = logging.Logger("tapestry/net")

// Managers returns the libp2p option for a host whose node has at most maxLinks links: a resource
// manager with enough capacity, and a connection manager that does not trim the links. libp2p's
// default of 8 connections per IPv4 address is too low for nodes that share a computer or a
// gateway. A manager that an earlier option has set stays.
func Managers(maxLinks int) libp2p.Option {
	return func(cfg *libp2p.Config) (err error) {
		if cfg.ResourceManager == nil {
			if cfg.ResourceManager, err = ResourceManager(maxLinks); err != nil {
				return err
			}
		}
		if cfg.ConnManager == nil {
			low := max(minHighWater, 2*maxLinks)
			// Every joining node leaves a connection at its seed. Shorten libp2p's grace period of one
			// minute, so that a seed can shed these connections when a thousand nodes start together.
			cfg.ConnManager, err = connmgr.NewConnManager(low, low+low/2, connmgr.WithGracePeriod(20*time.Second))
		}
		return err
	}
}

// DialOptions makes a host's dials suit a node.
func DialOptions(cfg *libp2p.Config) error { return cfg.Apply(staggerDials, disableBlackHoleDetection) }

// staggerDials sets the order of the dials to a peer's addresses. The option is prepended, so that
// the user's own dial options take precedence.
func staggerDials(cfg *libp2p.Config) error {
	cfg.SwarmOpts = append([]swarm.Option{swarm.WithDialRanker(rankDials)}, cfg.SwarmOpts...)
	return nil
}

// disableBlackHoleDetection turns off libp2p's black hole detection, unless the user has configured
// it. After 100 failed UDP or IPv6 dials, the detector allows only one dial in 100. A node that was
// offline for hours and dials a few peers per minute would need half an hour to reconnect.
func disableBlackHoleDetection(cfg *libp2p.Config) error {
	if !cfg.CustomUDPBlackHoleSuccessCounter {
		cfg.UDPBlackHoleSuccessCounter, cfg.CustomUDPBlackHoleSuccessCounter = nil, true
	}
	if !cfg.CustomIPv6BlackHoleSuccessCounter {
		cfg.IPv6BlackHoleSuccessCounter, cfg.CustomIPv6BlackHoleSuccessCounter = nil, true
	}
	return nil
}
