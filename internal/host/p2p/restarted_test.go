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

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A connection that answers stays open, whatever a record says, because others use it too.
func TestAConnectionThatAnswersIsNotClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, s := sites(t, 2, p2p.Config{Generation: 1})
		a, b := s[0], s[1]
		a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(1)) })
		time.Sleep(time.Second)
		before := a.host.Network().ConnsToPeer(b.host.ID())
		introduce(a, start(t, net.Again(1), p2p.Config{Generation: 2}))
		a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(2)) })
		time.Sleep(5 * time.Second)
		if after := a.host.Network().ConnsToPeer(b.host.ID()); len(before) != 1 || len(after) != 1 || before[0] != after[0] {
			t.Errorf("connections before %v, after %v", before, after)
		}
		if n := len(b.got(wire.KindBeacon)); n != 2 {
			t.Errorf("%d beacons of 2 have come", n)
		}
	})
}

// A node was started again at another address. The connection to the old one is closed, and
// waiting messages go to the new one.
func TestWhoWasStartedAgainElsewhereIsDialedThere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, s := sites(t, 2, p2p.Config{Generation: 1})
		a, b := s[0], s[1]
		a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(1)) })
		time.Sleep(time.Second)
		net.Crash(1)
		again := start(t, net.Again(1), p2p.Config{Generation: 2})
		introduce(a, again)
		a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(2)) })
		time.Sleep(2 * time.Second)
		if again.seen() == 0 {
			t.Error("the beacon has not come")
		}
		if n := count(a.double, func(u *env.Unreachable) bool { return true }); n > 0 {
			t.Errorf("%d times told that it cannot be reached", n)
		}
	})
}

// A node has left its host, which still runs with the same key and its connections. The node is
// dialed at its new address all the same.
func TestWhoHasLeftAHostThatGoesOnIsDialedWhereItIs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, s := sites(t, 2, p2p.Config{Generation: 1})
		a, b := s[0], s[1]
		a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(1)) })
		time.Sleep(time.Second)
		b.Close()
		time.Sleep(time.Second)
		again := start(t, net.Again(1), p2p.Config{Generation: 2})
		introduce(a, again)
		for i := range 2 { // the first message finds out that the node is not there any more
			a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(2+i)) })
			time.Sleep(time.Second)
		}
		if again.seen() == 0 {
			t.Error("no beacon has come")
		}
	})
}

// A node was closed, but its host still runs. Others may use the connection to it.
func TestTheConnectionToTheHostOfAClosedNodeStaysOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := sites(t, 2, p2p.Config{Generation: 1})
		a, b := s[0], s[1]
		if err := a.host.Connect(t.Context(), *host.InfoFromHost(b.host)); err != nil {
			t.Fatal(err)
		}
		a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(1)) })
		time.Sleep(time.Second)
		before := a.host.Network().ConnsToPeer(b.host.ID())
		b.Close()
		for i := range 4 {
			a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(2+i)) })
			time.Sleep(3 * time.Second)
		}
		if after := a.host.Network().ConnsToPeer(b.host.ID()); len(before) != 1 || len(after) != 1 || before[0] != after[0] {
			t.Errorf("connections before %v, after %v", before, after)
		}
	})
}

// A probe closes no connection if it fails on this side: the node closes, or its host has no
// stream left.
func TestAConnectionThatCouldNotBeAskedIsNotClosed(t *testing.T) {
	for name, hinder := range map[string]func(a *site, streams *streamLimit){
		"the node is closed":      func(a *site, _ *streamLimit) { go a.Close() },
		"the host has no streams": func(_ *site, streams *streamLimit) { streams.none.Store(true) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
				streams := &streamLimit{ResourceManager: &network.NullResourceManager{}}
				a, b := start(t, net.Host(libp2p.ResourceManager(streams)), p2p.Config{Generation: 1}), start(t, net.Host(), p2p.Config{Generation: 1})
				introduce(a, b)
				a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(1)) })
				time.Sleep(time.Second)
				net.Crash(1)
				introduce(a, start(t, net.Again(1), p2p.Config{Generation: 2}))
				before := a.host.Network().ConnsToPeer(b.host.ID())
				a.Act(func(w env.World) {
					w.SendDial(b.ID(), beacon(2))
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

// streamLimit is the resource manager of a host that may open no more streams.
type streamLimit struct {
	network.ResourceManager
	none atomic.Bool
}

func (l *streamLimit) OpenStream(p peer.ID, dir network.Direction) (network.StreamManagementScope, error) {
	if l.none.Load() {
		return nil, network.ErrResourceLimitExceeded
	}
	return l.ResourceManager.OpenStream(p, dir)
}

// A node was started again and has sent a hello from its new address. Messages go there, not
// over the old link.
func TestWhoHasComeBackIsAnsweredWhereItIs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, s := sites(t, 2, p2p.Config{Generation: 1})
		a, b := s[0], s[1]
		a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(1)) })
		time.Sleep(time.Second)
		net.Crash(1)
		again := start(t, net.Again(1), p2p.Config{Generation: 2})
		again.Learn(a.Record())
		again.Act(func(w env.World) { w.SendDial(a.ID(), beacon(2)) })
		time.Sleep(time.Second)
		a.Act(func(w env.World) { w.Send(b.ID(), beacon(3)) })
		time.Sleep(time.Second)
		if n := len(again.got(wire.KindBeacon)); n != 1 {
			t.Errorf("%d beacons of 1 have come", n)
		}
	})
}

// A node that was started again has lost the records that it had before.
func TestANewLifeIsToldTheRecordThatTheFormerOneHad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, s := sites(t, 2, p2p.Config{Generation: 1})
		a, b := s[0], s[1]
		record, err := a.Record().Node()
		if err != nil {
			t.Fatal(err)
		}
		b.knows(a.ID(), record.Stamp())
		b.Act(func(w env.World) { w.SendDial(a.ID(), beacon(1)) })
		time.Sleep(time.Second)
		net.Crash(1)
		again := start(t, net.Again(1), p2p.Config{Generation: 2})
		a.Learn(again.Record())
		a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(2)) })
		time.Sleep(2 * time.Second)
		if n, faults := len(again.got(wire.KindBeacon)), again.Status().Faults; n != 1 || len(faults) > 0 {
			t.Errorf("%d beacons of 1 have come, faults %v", n, faults)
		}
	})
}
