package p2p_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p"

	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/p2p/limits"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

func TestFramesFlowBothWays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 2, p2p.Config{})
		a, b := s[0], s[1]
		b.answerBeacons()
		a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(7), env.Required) })
		time.Sleep(time.Second)
		acks := a.got(wire.KindBeaconAck)
		if len(acks) != 1 || acks[0].from != b.ID() || acks[0].m.(*wire.BeaconAck).Seq != 7 {
			t.Fatalf("acks: %v", acks)
		}
		for _, x := range s {
			if hellos := x.got(wire.KindHello); len(hellos) != 1 {
				t.Errorf("%d hellos, want one per stream", len(hellos))
			}
		}
		if st := a.Status(); st.Dials != 1 || len(st.Faults) != 0 || len(st.Dropped) != 0 {
			t.Errorf("status: %+v", st)
		}
		if st := b.Status(); st.Dials != 0 {
			t.Errorf("the reply caused a dial: %+v", st)
		}
	})
}

func TestFramesFlowOverTCP(t *testing.T) {
	arrived := make(chan uint64, 1)
	h := p2ptest.Loopback(t, 1, 2)
	a, b := start(t, h[0], p2p.Config{}), start(t, h[1], p2p.Config{})
	b.onStep.set(func(w env.World, from idspace.ID, m wire.Message) {
		if m, ok := m.(*wire.Beacon); ok {
			w.Send(from, &wire.BeaconAck{Seq: m.Seq})
		}
	})
	a.onStep.set(func(_ env.World, _ idspace.ID, m wire.Message) {
		if m, ok := m.(*wire.BeaconAck); ok {
			arrived <- m.Seq
		}
	})
	introduce(a, b)
	a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(9), env.Required) })
	if seq := <-arrived; seq != 9 {
		t.Errorf("reply has sequence number %d, want 9", seq)
	}
}

func TestSendNeverDials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 2, p2p.Config{})
		a, b := s[0], s[1]
		a.Act(func(w env.World) { w.Send(b.ID(), beacon(1)) })
		time.Sleep(10 * time.Second)
		st := a.Status()
		if len(b.got(wire.KindBeacon)) != 0 || st.Dials != 0 || len(a.host.Network().Conns()) != 0 {
			t.Error("a message was sent to a node that was not connected")
		}
		if st.Dropped["no link"] != 1 {
			t.Errorf("dropped: %v", st.Dropped)
		}
		// Send does use a connection that was opened outside the overlay.
		connect(t, b.host, a.host)
		a.Act(func(w env.World) { w.Send(b.ID(), beacon(2)) })
		time.Sleep(time.Second)
		if len(b.got(wire.KindBeacon)) != 1 || a.Status().Dials != 0 {
			t.Error("a message was not sent over an open connection")
		}
	})
}

func TestSendDialReportsUnreachable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, s := startNodes(t, 3, p2p.Config{DialTimeout: 3 * time.Second})
		a, firewalled := s[0], s[1]
		net.Firewall(1)
		unknown := idspace.Hash([]byte("nobody"))
		a.Act(func(w env.World) {
			w.SendDial(firewalled.ID(), beacon(1), env.Required)
			w.SendDial(unknown, beacon(1), env.Required)
			w.SendDial(a.ID(), beacon(1), env.Required)
		})
		synctest.Wait()
		if count(a.fakeMachine, func(u *env.Unreachable) bool { return u.Peer == unknown || u.Peer == a.ID() }) != 2 {
			t.Error("without an address: not reported unreachable immediately")
		}
		time.Sleep(4 * time.Second)
		if count(a.fakeMachine, func(u *env.Unreachable) bool { return u.Peer == firewalled.ID() }) != 1 {
			t.Error("behind a firewall: not reported unreachable after the timeout")
		}
		if st := a.Status(); st.Dials != 1 || st.DialsFailed != 1 || st.Dropped["link lost"] != 1 {
			t.Errorf("status: %+v", st)
		}
	})
}

func TestConnManagerPriorities(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		opt := limits.Managers(160)
		net := p2ptest.NewNet(t, p2ptest.Config{})
		a, b := start(t, net.Host(opt), p2p.Config{}), start(t, net.Host(), p2p.Config{})
		introduce(a, b)
		a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(1), env.Required) })
		time.Sleep(time.Second)
		cm, p := a.host.ConnManager(), b.host.ID()
		tag := func() int {
			if info := cm.GetTagInfo(p); info != nil {
				return info.Tags["tapestry/test"]
			}
			return 0
		}
		a.Act(func(w env.World) {
			w.Emit(&env.LinkUsed{Peer: b.ID(), Mine: wire.Use_USE_SPARE, Theirs: wire.Use_USE_LEAF, Protect: true})
		})
		leaf := tag()
		if !cm.IsProtected(p, "") || leaf == 0 {
			t.Error("a leaf-set member is not protected")
		}
		useLink(a, b, wire.Use_USE_SPARE)
		if cm.IsProtected(p, "") || tag() == 0 || tag() >= leaf {
			t.Errorf("a spare link: tag %d, a leaf-set member's %d", tag(), leaf)
		}
		useLink(a, b, wire.Use_USE_NONE)
		if cm.IsProtected(p, "") || tag() != 0 {
			t.Error("an unused link is still tagged or protected")
		}
		if a.Status().HighWater != 0 {
			t.Error("HostOptions triggers the high-water warning")
		}
	})
}

func TestConnManagerLowHighWaterIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{})
		n := start(t, net.Host(libp2p.ConnectionManager(smallConnMgr(t))), p2p.Config{})
		if n.Status().HighWater != 40 {
			t.Errorf("HighWater = %d, want 40", n.Status().HighWater)
		}
	})
}
