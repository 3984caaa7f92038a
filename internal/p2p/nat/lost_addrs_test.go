package nat

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/multiformats/go-multiaddr"
)

type boundConn struct {
	network.Conn
	local multiaddr.Multiaddr
}

func (c *boundConn) LocalMultiaddr() multiaddr.Multiaddr  { return c.local }
func (c *boundConn) RemoteMultiaddr() multiaddr.Multiaddr { return c.local }
func (c *boundConn) As(any) bool                          { return false }
func (c *boundConn) IsClosed() bool                       { return false }

// .ci/checks/roaming tests the same with real interfaces.
func TestLostAddrReplacesConnection(t *testing.T) {
	for _, tt := range []struct {
		name, local string
		states      string // the host's addresses at each update; the first is the source of new packets
		want        string // for each update: close, probe or nothing
	}{
		{"replaced", "/ip4/10.0.0.1/tcp/1", "10.0.0.1, 10.0.0.2, 10.0.0.2", "-c-"},
		{"deprecated, then expired", "/ip6/fd00::1/tcp/1", "fd00::1, fd00::2 fd00::1, fd00::2", "--c"},
		{"another address expires", "/ip6/fd00::1/tcp/1", "fd00::1 fd00::2, fd00::1", "--"},
		{"outage", "/ip4/10.0.0.1/tcp/1", "10.0.0.1, , 10.0.0.1", "---"},
		{"outage, then replaced", "/ip4/10.0.0.1/tcp/1", "10.0.0.1, , , 10.0.0.2", "---c"},
		{"address of no interface", "/ip4/10.9.9.9/tcp/1", "10.0.0.1, 10.0.0.2", "--"},
		{"QUIC migrates", "/ip6/::/udp/1/quic-v1", "fd00::1, fd00::2 fd00::1, fd00::2, fd00::2, fd00::3", "--p-p"},
		{"QUIC returns to its first address", "/ip4/0.0.0.0/udp/1/quic-v1", "10.0.0.1, 10.0.0.2, 10.0.0.1", "-pp"},
		{"QUIC keeps its source", "/ip6/::/udp/1/quic-v1", "fd00::1 10.0.0.1, fd00::1", "--"},
		{"QUIC in an outage", "/ip4/0.0.0.0/udp/1/quic-v1", "10.0.0.1, , 10.0.0.1", "---"},
	} {
		var source netip.Addr
		var got, action string
		tracker := addrTracker{
			source:    func(netip.Addr) netip.Addr { return source },
			canRedial: func(network.Conn) bool { return source.IsValid() },
			replace:   func(_ network.Conn, mayMigrate bool) { action = map[bool]string{false: "c", true: "p"}[mayMigrate] },
			conns:     map[network.Conn]*localEnd{},
		}
		conns := []network.Conn{&boundConn{local: multiaddr.StringCast(tt.local)}}
		for state := range strings.SplitSeq(tt.states, ",") {
			assigned := map[netip.Addr]bool{}
			source, action = netip.Addr{}, "-"
			for i, text := range strings.Fields(state) {
				ip := netip.MustParseAddr(text)
				assigned[ip] = true
				if i == 0 {
					source = ip
				}
			}
			tracker.update(assigned, conns)
			got += action
		}
		if got != tt.want {
			t.Errorf("%s: got %s, want %s", tt.name, got, tt.want)
		}
	}
}
