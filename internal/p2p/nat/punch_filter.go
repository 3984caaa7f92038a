package nat

import (
	"sync"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/protocol/holepunch"
	"github.com/multiformats/go-multiaddr"
	"go.uber.org/fx"
)

// traversals maps the network of a host to its running *Traversal, which does not exist yet when
// the host's hole punching is configured.
var traversals sync.Map

// A punchFilter adds the latest observed addresses to libp2p's own hole punching, which ignores new
// TCP addresses for a minute after a move. An attempt with a stale address opens only one NAT, and
// that mapping can make the following attempts fail.
type punchFilter struct{ network network.Network }

func enableHolePunching(cfg *libp2p.Config) error {
	if cfg.EnableHolePunching {
		return nil
	}
	filter := new(punchFilter)
	return cfg.Apply(
		libp2p.EnableHolePunching(holepunch.DirectDialTimeout(directDialTimeout), holepunch.WithAddrFilter(filter)),
		libp2p.WithFxOption(fx.Invoke(func(h host.Host) { filter.network = h.Network() })),
	)
}

// FilterLocal implements holepunch.AddrFilter.
func (f *punchFilter) FilterLocal(_ peer.ID, own []multiaddr.Multiaddr) []multiaddr.Multiaddr {
	t, ok := traversals.Load(f.network)
	if !ok {
		return own
	}
	return punchable(append(t.(*Traversal).punchAddrs(), own...))
}

// FilterRemote implements holepunch.AddrFilter.
func (*punchFilter) FilterRemote(_ peer.ID, remote []multiaddr.Multiaddr) []multiaddr.Multiaddr {
	return remote
}
