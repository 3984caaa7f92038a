package nat

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/libp2p/go-libp2p/core/connmgr"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
)

// A staleHost never notices a change of its interfaces. Its fields are lists of IP addresses.
type staleHost struct {
	host.Host
	listen, cached, announced string
}

func (h staleHost) Addrs() []multiaddr.Multiaddr    { return tcpAddrs(h.announced) }
func (h staleHost) AllAddrs() []multiaddr.Multiaddr { return tcpAddrs(h.cached) }
func (h staleHost) Network() network.Network        { return listeningNetwork{listen: h.listen} }

func (staleHost) ConnManager() connmgr.ConnManager { return connmgr.NullConnMgr{} }

type listeningNetwork struct {
	network.Network
	listen string
}

func (n listeningNetwork) ListenAddresses() []multiaddr.Multiaddr { return tcpAddrs(n.listen) }

func (listeningNetwork) ResourceManager() network.ResourceManager {
	return new(network.NullResourceManager)
}

func tcpAddrs(ips string) (all []multiaddr.Multiaddr) {
	for ip := range strings.FieldsSeq(ips) {
		all = append(all, multiaddr.StringCast("/ip4/"+ip+"/tcp/1"))
	}
	return all
}

func TestAddrsFollowInterfaces(t *testing.T) {
	const wildcard, first, second, third, public = "0.0.0.0", "10.0.0.1", "10.0.0.2", "10.0.0.3", "1.0.0.1 "
	for _, test := range []struct{ name, listen, cached, announced, moves, want string }{
		{"one move", wildcard, first, first, second, second},
		{"two moves", wildcard, first, first, second + " " + third, third},
		{"there and back", wildcard, first, first, second + " " + first, first},
		{"another IP version", wildcard, first, first, "fd00::1", ""},
		{"behind a NAT", wildcard, public + first, public + first, second, public + second},
		{"replaced list", wildcard, first, public, second, public},
		{"filtered list", wildcard, first + " 127.0.0.1", first, second, first},
		{"one interface", first, first, first, second, first},
	} {
		h := staleHost{listen: test.listen, cached: test.cached, announced: test.announced}
		traversal := &Traversal{host: nodehost.New(h, "test"), own: newOwnAddrs()}
		for ip := range strings.FieldsSeq(first + " " + test.moves) {
			local := addrs.Interfaces{netip.MustParseAddr(ip): addrs.Ordinary}
			traversal.own.readInterfaces(func() addrs.Interfaces { return local }, h.Addrs())
		}
		if got := traversal.DirectAddrs(); !slices.EqualFunc(got, tcpAddrs(test.want), multiaddr.Multiaddr.Equal) {
			t.Errorf("%s: got %v, want %s", test.name, got, test.want)
		}
	}
}
