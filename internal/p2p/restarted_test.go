package p2p_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A connection that responds to the probe stays open even if a record indicates a restart, because
// other protocols may use it.
func TestProbeKeepsResponsiveConn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, s := startNodes(t, 2, p2p.Config{Generation: 1})
		a, b := s[0], s[1]
		a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(1), env.Required) })
		time.Sleep(time.Second)
		before := a.host.Network().ConnsToPeer(b.host.ID())
		introduce(a, start(t, net.Again(1), p2p.Config{Generation: 2}))
		a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(2), env.Required) })
		time.Sleep(5 * time.Second)
		if after := a.host.Network().ConnsToPeer(b.host.ID()); len(before) != 1 || len(after) != 1 || before[0] != after[0] {
			t.Errorf("connections before %v, after %v", before, after)
		}
		if n := len(b.got(wire.KindBeacon)); n != 2 {
			t.Errorf("%d beacons arrived, want 2", n)
		}
	})
}

// When a peer has restarted at another address, the stale connection is closed and queued messages
// go to the new address.
func TestRestartedPeerIsDialedAtNewAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, s := startQUICNodes(t, 2, p2p.Config{Generation: 1})
		a, b := s[0], s[1]
		a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(1), env.Required) })
		time.Sleep(time.Second)
		net.Crash(1)
		again := start(t, net.Again(1), p2p.Config{Generation: 2})
		introduce(a, again)
		a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(2), env.Required) })
		time.Sleep(2 * time.Second)
		if again.seen() == 0 {
			t.Error("the beacon did not arrive")
		}
		if n := count(a.fakeMachine, func(u *env.Unreachable) bool { return true }); n > 0 {
			t.Errorf("reported unreachable %d times, want 0", n)
		}
	})
}

// A node has moved, but its old host keeps running with the same key and connections. The node must
// still be dialed at its new address.
func TestRestartedPeerWithOldHostRunning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, s := startNodes(t, 2, p2p.Config{Generation: 1})
		a, b := s[0], s[1]
		a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(1), env.Required) })
		time.Sleep(time.Second)
		b.Close()
		time.Sleep(time.Second)
		again := start(t, net.Again(1), p2p.Config{Generation: 2})
		introduce(a, again)
		for i := range 2 { // The first message only detects that the node has left the old host.
			a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(2+i), env.Required) })
			time.Sleep(time.Second)
		}
		if again.seen() == 0 {
			t.Error("no beacon arrived")
		}
	})
}

// When a node is closed but its host keeps running, the connection stays open for other protocols.
func TestProbeKeepsConnToHostOfClosedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 2, p2p.Config{Generation: 1})
		a, b := s[0], s[1]
		if err := a.host.Connect(t.Context(), *host.InfoFromHost(b.host)); err != nil {
			t.Fatal(err)
		}
		a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(1), env.Required) })
		time.Sleep(time.Second)
		before := a.host.Network().ConnsToPeer(b.host.ID())
		b.Close()
		for i := range 4 {
			a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(2+i), env.Required) })
			time.Sleep(3 * time.Second)
		}
		if after := a.host.Network().ConnsToPeer(b.host.ID()); len(before) != 1 || len(after) != 1 || before[0] != after[0] {
			t.Errorf("connections before %v, after %v", before, after)
		}
	})
}

// A probe that fails locally, because the node is closing or the host is at its stream limit, must
// not close the connection.
func TestProbeLocalFailureKeepsConn(t *testing.T) {
	for name, hinder := range map[string]func(a *testNode, streams *streamLimit){
		"the node is closed":      func(a *testNode, _ *streamLimit) { go a.Close() },
		"the host has no streams": func(_ *testNode, streams *streamLimit) { streams.none.Store(true) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
				streams := &streamLimit{ResourceManager: &network.NullResourceManager{}}
				a, b := start(t, net.Host(libp2p.ResourceManager(streams)), p2p.Config{Generation: 1}), start(t, net.Host(), p2p.Config{Generation: 1})
				introduce(a, b)
				a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(1), env.Required) })
				time.Sleep(time.Second)
				net.Crash(1)
				introduce(a, start(t, net.Again(1), p2p.Config{Generation: 2}))
				before := a.host.Network().ConnsToPeer(b.host.ID())
				a.Act(func(w env.World) {
					w.SendDial(b.ID(), beacon(2), env.Required)
					hinder(a, streams)
				})
				time.Sleep(2 * time.Second)
				if after := a.host.Network().ConnsToPeer(b.host.ID()); len(before) != 1 || len(after) != 1 || before[0] != after[0] {
					t.Errorf("connections before %v, after %v", before, after)
				}
			})
		})
	}
}

// streamLimit is a resource manager that rejects all new streams once none is set.
type streamLimit struct {
	network.ResourceManager
	none   atomic.Bool
	opened atomic.Int32
}

func (l *streamLimit) OpenStream(p peer.ID, dir network.Direction) (network.StreamManagementScope, error) {
	if l.none.Load() {
		return nil, network.ErrResourceLimitExceeded
	}
	l.opened.Add(1)
	return l.ResourceManager.OpenStream(p, dir)
}

// After a restarted peer has sent a hello from its new address, messages use that connection
// instead of the old link.
func TestRestartedPeerHelloRedirectsLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, s := startNodes(t, 2, p2p.Config{Generation: 1})
		a, b := s[0], s[1]
		a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(1), env.Required) })
		time.Sleep(time.Second)
		net.Crash(1)
		again := start(t, net.Again(1), p2p.Config{Generation: 2})
		again.Learn(a.Record())
		again.Act(func(w env.World) { w.SendDial(a.ID(), beacon(2), env.Required) })
		time.Sleep(time.Second)
		a.Act(func(w env.World) { w.Send(b.ID(), beacon(3)) })
		time.Sleep(time.Second)
		if n := len(again.got(wire.KindBeacon)); n != 1 {
			t.Errorf("%d beacons arrived, want 1", n)
		}
	})
}

// A restarted peer has lost its records, so the hello to it must include this node's record again.
func TestRestartedPeerGetsRecordAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, s := startNodes(t, 2, p2p.Config{Generation: 1})
		a, b := s[0], s[1]
		record, err := a.Record().Node()
		if err != nil {
			t.Fatal(err)
		}
		b.setKnown(a.ID(), record.Stamp())
		b.Act(func(w env.World) { w.SendDial(a.ID(), beacon(1), env.Required) })
		time.Sleep(time.Second)
		net.Crash(1)
		again := start(t, net.Again(1), p2p.Config{Generation: 2})
		a.Learn(again.Record())
		a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(2), env.Required) })
		time.Sleep(2 * time.Second)
		if n, faults := len(again.got(wire.KindBeacon)), again.Status().Faults; n != 1 || len(faults) > 0 {
			t.Errorf("%d beacons arrived, want 1, faults %v", n, faults)
		}
	})
}

// A record with other addresses is no reason to doubt a connection that the node has not refused.
func TestWorkingConnToUnlistedAddressIsUsed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		elsewhere := libp2p.AddrsFactory(func([]multiaddr.Multiaddr) []multiaddr.Multiaddr {
			return []multiaddr.Multiaddr{multiaddr.StringCast("/ip4/1.2.3.4/udp/1/quic-v1")}
		})
		streams := &streamLimit{ResourceManager: new(network.NullResourceManager)}
		a := start(t, net.Host(libp2p.ResourceManager(streams)), p2p.Config{Generation: 1})
		b := start(t, net.Host(elsewhere), p2p.Config{Generation: 1})
		introduce(a, b)
		if err := b.host.Connect(t.Context(), *host.InfoFromHost(a.host)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		streams.opened.Store(0)
		a.Act(func(w env.World) {
			for i := range 3 {
				w.SendDial(b.ID(), beacon(1+i), env.Required)
			}
		})
		time.Sleep(time.Second)
		if n, opened := len(b.got(wire.KindBeacon)), streams.opened.Load(); n != 3 || opened != 1 {
			t.Errorf("%d beacons arrived on %d new streams, want 3 on one, without a probe", n, opened)
		}
	})
}
