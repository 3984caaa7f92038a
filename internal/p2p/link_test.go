package p2p_test

import (
	"maps"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

func TestDialsAreCountedByPurpose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 3, p2p.Config{})
		a := s[0]
		a.Learn(s[1].Record())
		a.Learn(s[2].Record())
		key := a.ID()
		publish := &wire.Routed{Key: key[:], BodyKind: wire.BodyKind_BODY_PUBLISH}
		a.Act(func(w env.World) {
			w.SendDial(s[1].ID(), beacon(1), env.Required)
			w.SendDial(s[1].ID(), publish, env.Required) // reuses the first connection
			w.SendDial(s[2].ID(), publish, env.Required)
		})
		time.Sleep(time.Second)
		want := map[string]uint64{"beacon": 1, "routed publish": 1}
		if got := a.Status(); got.Dials != 2 || !maps.Equal(got.DialsFor, want) {
			t.Errorf("%d dials for %v, want %v", got.Dials, got.DialsFor, want)
		}
	})
}

func TestLinkDetectsCrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, s := startQUICNodes(t, 2, p2p.Config{})
		a, b := s[0], s[1]
		useLink(a, b, wire.Use_USE_LEAF)
		a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(1), env.Required) })
		time.Sleep(time.Second)
		net.Crash(1)
		time.Sleep(time.Minute)
		if count(a.fakeMachine, func(c *env.LinkClosed) bool { return c.Peer == b.ID() }) == 0 {
			t.Error("no LinkClosed for a dead connection")
		}
		a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(2), env.Required) })
		time.Sleep(10 * time.Second)
		if count(a.fakeMachine, func(u *env.Unreachable) bool { return u.Peer == b.ID() }) != 1 {
			t.Error("the crashed peer was not reported unreachable")
		}
	})
}

func TestLinkDetectsCloseImmediately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 2, p2p.Config{})
		a, b := s[0], s[1]
		useLink(a, b, wire.Use_USE_LEAF)
		a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(1), env.Required) })
		time.Sleep(time.Second)
		b.Close() // The host and its connection stay open.
		time.Sleep(100 * time.Millisecond)
		if count(a.fakeMachine, func(c *env.LinkClosed) bool { return c.Peer == b.ID() }) != 1 {
			t.Error("no LinkClosed for a closed node")
		}
		a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(2), env.Required) })
		time.Sleep(100 * time.Millisecond)
		if count(a.fakeMachine, func(u *env.Unreachable) bool { return u.Peer == b.ID() }) != 1 {
			t.Error("a host without the node was not reported unreachable")
		}
	})
}

func TestLinkBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 2, p2p.Config{})
		a, b := s[0], s[1]
		var opened atomic.Int32
		b.Close()
		b.host.SetStreamHandler(p2p.Protocol(overlay), func(s network.Stream) {
			opened.Add(1)
			s.Reset()
		})
		for range 60 {
			a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(1), env.Required) })
			time.Sleep(time.Second)
		}
		if n := opened.Load(); n < 3 || n > 10 {
			t.Errorf("%d streams in a minute to a peer that resets each", n)
		}
		if a.Status().Dropped["link is backing off"] == 0 {
			t.Error("back-off not counted")
		}
	})
}

// The backoff from a peer's earlier generation must not delay a link to the restarted peer.
func TestLinkBackoffResetsOnPeerRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 2, p2p.Config{Generation: 1})
		a, b := s[0], s[1]
		b.Close()
		b.host.SetStreamHandler(p2p.Protocol(overlay), func(s network.Stream) { s.Reset() })
		for range 8 {
			a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(1), env.Required) })
			time.Sleep(time.Second)
		}
		before := a.Status().Dropped["link is backing off"]
		b.host.RemoveStreamHandler(p2p.Protocol(overlay))
		b = start(t, b.host, p2p.Config{Generation: 2})
		introduce(a, b)
		a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(2), env.Required) })
		time.Sleep(time.Second)
		if n := len(b.got(wire.KindBeacon)); n != 1 || before == 0 {
			t.Errorf("%d beacons arrived, want 1; %d were dropped during the backoff, want some", n, before)
		}
	})
}

func TestSweepClosesIdleLinksAndConns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 3, p2p.Config{IdleGrace: 30 * time.Second})
		a, probed, neighbor := s[0], s[1], s[2]
		for _, x := range s[1:] {
			x.onStep.set(func(w env.World, from idspace.ID, m wire.Message) {
				if _, ok := m.(*wire.Beacon); ok {
					w.Send(from, &wire.BeaconAck{})
				}
			})
			a.Act(func(w env.World) { w.SendDial(x.ID(), beacon(1), env.Required) })
		}
		useLink(a, neighbor, wire.Use_USE_SPARE)
		useLink(neighbor, a, wire.Use_USE_SPARE)
		time.Sleep(20 * time.Second)
		if len(a.Status().Links) != 2 {
			t.Error("a link was closed before IdleGrace")
		}
		time.Sleep(70 * time.Second)
		if c := a.host.Network().Connectedness(probed.host.ID()); c == network.Connected {
			t.Error("the connection of a probe was left open")
		}
		if c := a.host.Network().Connectedness(neighbor.host.ID()); c != network.Connected {
			t.Error("the connection of a neighbor was closed")
		}
		for _, x := range []*testNode{a, neighbor} {
			if l := x.Status().Links; len(l) != 1 || !l[0].Out || !l[0].In || !l[0].Used {
				t.Errorf("links: %+v", l)
			}
		}
		if l := probed.Status().Links; len(l) != 0 {
			t.Errorf("links of the probed peer: %+v", l)
		}
	})
}

// twoConnections returns two neighbors that have dialed each other simultaneously. Node a has the
// lower ID, so its link is the one that migrates.
func twoConnections(t *testing.T) (a, b *testNode) {
	_, s := startNodes(t, 2, p2p.Config{IdleGrace: 30 * time.Second})
	a, b = s[0], s[1]
	if idspace.Compare(a.ID(), b.ID()) > 0 {
		a, b = b, a
	}
	useLink(a, b, wire.Use_USE_SPARE)
	useLink(b, a, wire.Use_USE_SPARE)
	a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(1), env.Required) })
	b.Act(func(w env.World) { w.SendDial(a.ID(), beacon(1), env.Required) })
	time.Sleep(5 * time.Second) // bubble: the calling test's
	if len(b.host.Network().ConnsToPeer(a.host.ID())) != 2 {
		t.Fatal("there is no second connection")
	}
	return a, b
}

func TestLinkMigrationLosesNoFrames(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		pause time.Duration // interval between frames
		busy  time.Duration // duration of the receiver's occasional stalls
	}{"many frames": {20 * time.Millisecond, 2 * time.Second}, "few frames": {17 * time.Second, 10 * time.Second}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, b := twoConnections(t)
				const frames = 2500
				for i := range frames {
					if i%500 == 1 {
						go b.Act(func(env.World) { time.Sleep(c.busy) })
					}
					a.Act(func(w env.World) { w.Send(b.ID(), beacon(1000+i)) })
					time.Sleep(c.pause)
				}
				time.Sleep(time.Minute)
				if got := len(b.got(wire.KindBeacon)) - 1; got != frames {
					t.Errorf("%d of %d frames arrived; dropped: %v", got, frames, a.Status().Dropped)
				}
				if n := len(b.host.Network().ConnsToPeer(a.host.ID())); n != 1 {
					t.Errorf("there are %d connections", n)
				}
			})
		})
	}
}

// If the peer rejects the new stream, for example at its stream limit, the old stream stays in use.
func TestLinkMigrationRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := twoConnections(t)
		var refused atomic.Int32
		b.host.SetStreamHandler(p2p.Protocol(overlay), func(s network.Stream) {
			refused.Add(1)
			s.ResetWithError(network.StreamResourceLimitExceeded)
		})
		const frames = 60
		for i := range frames {
			a.Act(func(w env.World) { w.Send(b.ID(), beacon(1000+i)) })
			time.Sleep(20 * time.Second)
		}
		if got := len(b.got(wire.KindBeacon)) - 1; got != frames || refused.Load() == 0 {
			t.Errorf("%d of %d frames arrived, %d streams were refused; dropped: %v", got, frames, refused.Load(), a.Status().Dropped)
		}
		if n := count(a.fakeMachine, func(*env.LinkClosed) bool { return true }); n > 0 {
			t.Errorf("%d LinkClosed events, want 0", n)
		}
	})
}

// Two hosts that dial each other at nearly the same time get two connections. Depending on timing,
// one connection is unused or each carries one direction. In both cases only one must remain.
func TestSweepClosesDuplicateConn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startQUICNodes(t, 20, p2p.Config{IdleGrace: 30 * time.Second})
		unused := func() (count int) {
			for _, x := range s {
				for _, c := range x.host.Network().Conns() {
					if len(c.GetStreams()) == 0 {
						count++
					}
				}
			}
			return count
		}
		for i := 0; i < len(s); i += 2 {
			a, b := s[i], s[i+1]
			useLink(a, b, wire.Use_USE_SPARE)
			useLink(b, a, wire.Use_USE_SPARE)
			a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(1), env.Required) })
			time.Sleep(time.Duration(i) * time.Millisecond)
			b.Act(func(w env.World) { w.SendDial(a.ID(), beacon(1), env.Required) })
		}
		time.Sleep(5 * time.Second)
		if unused() == 0 {
			t.Fatal("there is no second connection")
		}
		time.Sleep(2 * time.Minute)
		for i := 0; i < len(s); i += 2 {
			a, b := s[i], s[i+1]
			if n := len(a.host.Network().ConnsToPeer(b.host.ID())); n != 1 {
				t.Errorf("pair %d has %d connections", i/2, n)
			}
			for _, x := range []*testNode{a, b} {
				if l := x.Status().Links; len(l) != 1 || !l[0].Out || !l[0].In {
					t.Errorf("pair %d: links %+v", i/2, l)
				}
				if count(x.fakeMachine, func(*env.LinkClosed) bool { return true }) > 0 {
					t.Errorf("pair %d: unexpected LinkClosed", i/2)
				}
			}
		}
	})
}

func TestSweepKeepsForeignConn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 2, p2p.Config{})
		a, b := s[0], s[1]
		connect(t, a.host, b.host)
		a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(1), env.Required) })
		time.Sleep(2 * time.Minute)
		if len(a.Status().Links) != 0 {
			t.Error("an idle link was left open")
		}
		if a.host.Network().Connectedness(b.host.ID()) != network.Connected {
			t.Error("a connection was closed that the overlay had not opened")
		}
	})
}

func TestNetworksAreIsolated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{})
		h := []host.Host{net.Host(), net.Host()}
		red, blue := start(t, h[0], p2p.Config{Network: "red"}), start(t, h[1], p2p.Config{Network: "blue"})
		both := start(t, h[1], p2p.Config{Network: "purple"})
		introduce(red, blue)
		red.Act(func(w env.World) { w.SendDial(blue.ID(), beacon(1), env.Required) })
		time.Sleep(time.Second)
		if count(red.fakeMachine, func(u *env.Unreachable) bool { return u.Peer == blue.ID() }) != 1 {
			t.Error("a node of another network was not reported unreachable")
		}
		for _, x := range []*testNode{red, blue, both} {
			if n := x.seen(); n != 0 {
				t.Errorf("%s received %d messages", x.ID().Short(), n)
			}
		}
	})
}

func TestNewStreamSupplantsOld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 1, p2p.Config{})
		r := newRawPeer(t, s[0])
		first, second := r.open(), r.open()
		r.write(first, r.hello())
		time.Sleep(100 * time.Millisecond)
		r.write(first, frame(beacon(1)))
		time.Sleep(100 * time.Millisecond)
		r.write(second, r.hello(), frame(beacon(2)))
		time.Sleep(100 * time.Millisecond)
		if code := resetCode(first); code != network.StreamSupplanted {
			t.Errorf("the old stream ended with %#x", code)
		}
		r.write(second, frame(beacon(3)))
		time.Sleep(100 * time.Millisecond)
		if n := len(s[0].got(wire.KindBeacon)); n != 3 {
			t.Errorf("%d frames, want 3", n)
		}
		if st := s[0].Status(); len(st.Faults) != 0 {
			t.Errorf("faults: %v", st.Faults)
		}
	})
}
