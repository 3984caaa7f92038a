package p2p_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/protocol/circuitv2/client"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// connectViaRelay connects two hosts through a relay only.
func connectViaRelay(t *testing.T, from, relay, to host.Host) {
	t.Helper()
	if _, err := client.Reserve(t.Context(), to, *host.InfoFromHost(relay)); err != nil {
		t.Fatal(err)
	}
	by := relay.Addrs()[0].String() + "/p2p/" + relay.ID().String() + "/p2p-circuit"
	if err := from.Connect(network.WithAllowLimitedConn(t.Context(), "test"), peer.AddrInfo{ID: to.ID(), Addrs: []multiaddr.Multiaddr{multiaddr.StringCast(by)}}); err != nil {
		t.Fatal(err)
	}
	if c := from.Network().Connectedness(to.ID()); c != network.Limited {
		t.Fatalf("%v, want a relayed connection alone", c)
	}
}

func TestDialDirectDespiteRelayedConn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{})
		relay := net.Host(libp2p.EnableRelay(), libp2p.EnableRelayService(), libp2p.ForceReachabilityPublic())
		a, b := net.Host(libp2p.EnableRelay()), net.Host(libp2p.EnableRelay())
		connectViaRelay(t, a, relay, b)
		from, to := start(t, a, p2p.Config{}), start(t, b, p2p.Config{})
		introduce(from, to)
		from.Act(func(w env.World) { w.SendDial(to.ID(), beacon(1), env.Required) })
		time.Sleep(10 * time.Second)
		if got := len(to.got(wire.KindBeacon)); got != 1 {
			t.Errorf("%d messages arrived, want 1", got)
		}
		if c := a.Network().Connectedness(b.ID()); c != network.Connected {
			t.Errorf("the hosts are %v, want a direct connection", c)
		}
	})
}

func TestDialsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 1, p2p.Config{Dials: 1, DialTimeout: time.Second})
		n := s[0]
		var ids []idspace.ID
		for i := range 10 {
			r := someRecordAt(i, fmt.Sprintf("/ip4/1.0.9.%d/udp/8000/quic-v1", i+1))
			n.Learn(r)
			rec, _ := r.Node()
			ids = append(ids, rec.ID())
		}
		n.Act(func(w env.World) {
			for _, id := range ids {
				w.SendDial(id, beacon(1), env.Required)
			}
		})
		unreachable := func() int { return count(n.fakeMachine, func(*env.Unreachable) bool { return true }) }
		synctest.Wait()
		if unreachable() != 2 || n.Status().Dropped["too many dials"] != 2 {
			t.Errorf("%d dials rejected immediately, want 2 of 10", unreachable())
		}
		time.Sleep(1500 * time.Millisecond)
		if unreachable() != 3 || n.Status().Dials != 2 {
			t.Errorf("after one timeout %d unreachable, %d dials: want one at a time", unreachable(), n.Status().Dials)
		}
		time.Sleep(10 * time.Second)
		if unreachable() != 10 {
			t.Errorf("%d unreachable, want all", unreachable())
		}
	})
}

func TestDialReportsResourceLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{})
		full := start(t, net.Host(libp2p.ResourceManager(tinyLimits(t))), p2p.Config{})
		peers := []*testNode{start(t, net.Host(), p2p.Config{}), start(t, net.Host(), p2p.Config{}), start(t, net.Host(), p2p.Config{})}
		introduce(append(peers, full)...)
		full.Act(func(w env.World) {
			for _, p := range peers {
				w.SendDial(p.ID(), beacon(1), env.Required)
			}
		})
		time.Sleep(10 * time.Second)
		if st := full.Status(); st.Limits["system: outbound connection"] == 0 {
			t.Errorf("limits: %v", st.Limits)
		}
		if count(full.fakeMachine, func(*env.Unreachable) bool { return true }) != 1 {
			t.Error("want exactly one of three nodes to be unreachable with a limit of two connections")
		}
	})
}
