package members_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/connmgr"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/net/conngater"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/memnet"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// A dialFilter counts the dials of a host, and makes them fail if blocked is set.
type dialFilter struct {
	connmgr.ConnectionGater
	blocked bool
	dials   atomic.Int32
}

func (f *dialFilter) InterceptAddrDial(peer.ID, multiaddr.Multiaddr) bool {
	f.dials.Add(1)
	return !f.blocked
}

// translatedHost returns a host that listens at the IP address own, and that peers see at seen.
func translatedHost(t *testing.T, net *memnet.Network, index int, own, seen string, opts ...libp2p.Option) host.Host {
	at := func(ip string) multiaddr.Multiaddr { return multiaddr.StringCast("/ip4/" + ip + "/udp/4160/quic-v1") }
	h, err := libp2p.New(append(opts, libp2p.ListenAddrs(at(own)), libp2p.Transport(net.Transport(index, at(seen))),
		libp2p.DisableIdentifyAddressDiscovery(), libp2p.DisableMetrics(), tapestry.HostOptions(tapestry.DefaultMaxLinks))...)
	check(t, err)
	t.Cleanup(func() { h.Close() })
	return h
}

func TestReachabilityDecidesMode(t *testing.T) {
	t.Parallel()
	const office, public = "10.201.0.1", "11.0.0.1"
	for name, c := range map[string]struct {
		seed, own, seen          string
		blocked, older, twoSeeds bool
		want                     string // mode and reachability
	}{
		"own address":           {seed: office, own: "10.201.0.2", seen: "10.201.0.2", want: "server unknown"},
		"pod":                   {seed: office, own: "10.202.0.2", seen: "10.201.0.2", want: "server unknown"},
		"seed behind a proxy":   {seed: public, own: "11.0.0.2", seen: "172.17.0.1", want: "server unknown"},
		"office NAT":            {seed: office, own: "10.202.0.2", seen: "10.201.0.2", blocked: true, want: "client private"},
		"office NAT, two seeds": {seed: office, own: "10.202.0.2", seen: "10.201.0.2", blocked: true, twoSeeds: true, want: "client private"},
		"public":                {seed: public, own: "11.0.0.2", seen: "11.0.0.2", want: "server public"},
		"public, older seed":    {seed: public, own: "11.0.0.2", seen: "11.0.0.2", older: true, want: "server public"},
		"home NAT":              {seed: public, own: "10.202.0.2", seen: "11.0.0.2", want: "client private"},
		"home NAT, older seed":  {seed: public, own: "10.202.0.2", seen: "11.0.0.2", older: true, want: "client private"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				t.Cleanup(func() { sleep(time.Minute) }) // AutoNAT's dials outlive their hosts.
				net := memnet.New(func(int, int) time.Duration { return 5 * time.Millisecond })
				open, err := conngater.NewBasicConnectionGater(nil)
				check(t, err)
				filter := &dialFilter{ConnectionGater: open, blocked: c.blocked}
				h := translatedHost(t, net, 0, c.seed, c.seed, libp2p.ConnectionGater(filter))
				check(t, nodetest.New(t, h, tapestry.WithoutPortMapping()).Join(t.Context()))
				for _, id := range h.Mux().Protocols() {
					if c.older && strings.Contains(string(id), "/dialback/") {
						h.RemoveStreamHandler(id)
					}
				}
				seeds := []peer.AddrInfo{*host.InfoFromHost(h)}
				if c.twoSeeds {
					second := translatedHost(t, net, 2, "10.201.0.3", "10.201.0.3")
					seeds = append(seeds, *host.InfoFromHost(second))
				}
				sleep(time.Second)
				n := nodetest.New(t, translatedHost(t, net, 1, c.own, c.seen), tapestry.WithoutPortMapping())
				check(t, n.Join(t.Context(), seeds...))
				sleep(time.Minute)
				if s := n.Status(); s.Mode+" "+s.Reachability != c.want {
					t.Errorf("the node is %s %s, want %s", s.Mode, s.Reachability, c.want)
				}
				if dials := filter.dials.Load(); c.seed == office && c.own == c.seen && dials > 0 {
					t.Errorf("the seed has dialed %d times without a sign of a NAT", dials)
				}
			})
		})
	}
}
