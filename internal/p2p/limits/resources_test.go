package limits

import (
	"errors"
	"fmt"
	"math"
	"testing"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	rcmgr "github.com/libp2p/go-libp2p/p2p/host/resource-manager"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/multiformats/go-multiaddr"
)

func TestName(t *testing.T) {
	addr := multiaddr.StringCast("/ip4/192.0.2.1/tcp/1")
	one := rcmgr.PartialLimitConfig{
		System:      rcmgr.ResourceLimits{Conns: 1, ConnsInbound: 1, Memory: 1 << 20},
		PeerDefault: rcmgr.ResourceLimits{StreamsOutbound: 1},
		ServicePeer: map[string]rcmgr.ResourceLimits{serviceName: {StreamsInbound: rcmgr.BlockAllLimit}},
	}.Build(rcmgr.DefaultLimits.AutoScale())
	rm, err := rcmgr.NewResourceManager(rcmgr.NewFixedLimiter(one), rcmgr.WithMetricsDisabled())
	if err != nil {
		t.Fatal(err)
	}
	defer rm.Close()
	narrow, err := rcmgr.NewResourceManager(rcmgr.NewFixedLimiter(rcmgr.InfiniteLimits), rcmgr.WithMetricsDisabled(),
		rcmgr.WithLimitPerSubnet([]rcmgr.ConnLimitPerSubnet{{PrefixLength: 32}}, nil))
	if err != nil {
		t.Fatal(err)
	}
	defer narrow.Close()
	p := peer.ID("peer")
	conn := func() error { _, err := rm.OpenConnection(network.DirInbound, false, addr); return err }
	perIP := func() error { _, err := narrow.OpenConnection(network.DirInbound, false, addr); return err }
	stream := func() error { _, err := rm.OpenStream(p, network.DirOutbound); return err }
	if err := errors.Join(conn(), stream()); err != nil {
		t.Fatal(err)
	}
	service, err := rm.OpenStream(p, network.DirInbound)
	if err != nil {
		t.Fatal(err)
	}
	if err := service.SetProtocol("/x"); err != nil {
		t.Fatal(err)
	}
	for want, err := range map[string]error{
		"system: inbound connection":                conn(),
		"peer: outbound stream":                     stream(),
		"connections per IP address":                perIP(),
		"service:tapestry per peer: inbound stream": service.SetService(serviceName),
		"stream: memory":                            service.ReserveMemory(math.MaxInt32, 255),
		"":                                          errors.New("another error"),
	} {
		if got := Name(err); got != want {
			t.Errorf("%v: named %q, want %q", err, got, want)
		}
	}
}

func TestResourceManagerFitsMaxLinks(t *testing.T) {
	const links = 160
	rm, err := ResourceManager(links)
	if err != nil {
		t.Fatal(err)
	}
	defer rm.Close()
	addr := multiaddr.StringCast("/ip4/192.0.2.1/udp/1/quic-v1") // All peers share one IP address.
	for i := range links {
		p := peer.ID(fmt.Sprint("peer", i))
		c, err := rm.OpenConnection(network.DirInbound, false, addr)
		if err != nil {
			t.Fatalf("connection %d: %v", i, err)
		}
		if err := c.SetPeer(p); err != nil {
			t.Fatal(err)
		}
		for _, dir := range []network.Direction{network.DirInbound, network.DirOutbound} {
			s, err := rm.OpenStream(p, dir)
			if err == nil {
				err = errors.Join(s.SetProtocol("/tapestry/n/1.0.0"), s.SetService(serviceName), s.ReserveMemory(StreamMemory, 255))
			}
			if err != nil {
				t.Fatalf("stream %d: %v", i, err)
			}
		}
	}
	if hits := Hits(rm); len(hits) != 0 {
		t.Errorf("limits hit: %v", hits)
	}
	for range 10 * links {
		rm.OpenConnection(network.DirInbound, false, addr)
	}
	if hits := Hits(rm); len(hits) == 0 {
		t.Error("no exceeded limit was counted")
	}
}

func TestDialsFitBesideConnections(t *testing.T) {
	rm, err := ResourceManager(160)
	if err != nil {
		t.Fatal(err)
	}
	defer rm.Close()
	const established = 2
	for i := range established + swarm.DefaultPerPeerRateLimit {
		c, err := rm.OpenConnection(network.DirOutbound, true, multiaddr.StringCast("/ip4/192.0.2.1/tcp/1"))
		if err == nil {
			err = c.SetPeer("peer")
		}
		if err != nil {
			t.Fatalf("connection %d: %v", i, err)
		}
	}
}
