package p2p_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

func TestWriterIsolatesStalledPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startQUICNodes(t, 2, p2p.Config{QueueFrames: 100})
		n, good := s[0], s[1]
		r := newRawPeer(t, n)
		r.host.SetStreamHandler(p2p.Protocol(overlay), func(s network.Stream) {}) // never reads or closes
		n.Learn(r.record(overlay))
		stuck := p2p.IDOf(r.host)
		n.Act(func(w env.World) { w.SendDial(good.ID(), beacon(0), env.Required) })
		big := &wire.Routed{Key: stuck[:], Body: make([]byte, 60<<10)}
		for range 300 {
			n.Act(func(w env.World) {
				w.Send(stuck, big)
				w.Send(stuck, &wire.Row{})
				w.Send(good.ID(), beacon(1))
			})
			time.Sleep(10 * time.Millisecond)
		}
		st := n.Status()
		if st.Dropped["queue full"] == 0 || st.Dropped["queue half full"] == 0 {
			t.Errorf("dropped: %v", st.Dropped)
		}
		for _, l := range st.Links {
			if l.ID == stuck && (l.Frames > 100 || l.Bytes > 3<<20) {
				t.Errorf("%d frames, %d bytes are queued for the stalled peer", l.Frames, l.Bytes)
			}
		}
		if got := len(good.got(wire.KindBeacon)); got != 301 {
			t.Errorf("%d frames of 301 reached the other peer", got)
		}
		time.Sleep(20 * time.Second)
		if count(n.fakeMachine, func(c *env.LinkClosed) bool { return c.Peer == stuck }) != 1 {
			t.Error("the link to the stalled peer was not closed")
		}
	})
}

func TestWriterCoalescesFramesOfOneStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 2, p2p.Config{})
		a, b := s[0], s[1]
		a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(0), env.Required) })
		time.Sleep(time.Second)
		before := a.Status().Flushes
		a.Act(func(w env.World) {
			for i := 1; i <= 50; i++ {
				w.Send(b.ID(), beacon(i))
			}
		})
		time.Sleep(time.Second)
		if writes := a.Status().Flushes - before; writes != 1 {
			t.Errorf("%d writes, want 1", writes)
		}
		for i, got := range b.got(wire.KindBeacon) {
			if got.m.(*wire.Beacon).Seq != uint64(i) {
				t.Fatalf("frame %d is number %d", i, got.m.(*wire.Beacon).Seq)
			}
		}
		if n := len(b.got(wire.KindBeacon)); n != 51 {
			t.Errorf("%d frames arrived, want 51", n)
		}
	})
}

// Frames accumulate at a busy node, which then handles each in a separate step. The replies must
// still be coalesced into one write.
func TestWriterCoalescesAcrossSteps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 2, p2p.Config{})
		a, b := s[0], s[1]
		b.answerBeacons()
		a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(0), env.Required) })
		time.Sleep(time.Second)
		before := b.Status().Flushes
		go b.Act(func(env.World) { time.Sleep(time.Second) })
		time.Sleep(time.Millisecond)
		a.Act(func(w env.World) {
			for i := 1; i <= 50; i++ {
				w.Send(b.ID(), beacon(i))
			}
		})
		time.Sleep(2 * time.Second)
		if writes, answers := b.Status().Flushes-before, len(a.got(wire.KindBeaconAck)); writes != 1 || answers != 51 {
			t.Errorf("%d writes and %d replies, want 1 and 51", writes, answers)
		}
	})
}

// A link whose queue never drains, because the peer reads too slowly, must not hit the write
// timeout.
func TestWriterSurvivesPermanentBacklog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{})
		a, b := start(t, net.Host(), p2p.Config{}), start(t, net.Host(), p2p.Config{FrameRate: 90})
		introduce(a, b)
		b.quiet.Store(true) // Recording the frames would retain 100 MB.
		key, body := b.ID(), make([]byte, 20_000)
		a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(0), env.Required) })
		time.Sleep(time.Second)
		for i := range 6000 { // 100 frames/s for a minute; the peer reads 90/s
			a.Act(func(w env.World) {
				w.Send(b.ID(), &wire.Routed{Call: uint64(i), Key: key[:], Body: body})
			})
			time.Sleep(10 * time.Millisecond)
		}
		if n := count(a.fakeMachine, func(c *env.LinkClosed) bool { return c.Peer == b.ID() }); n > 0 {
			t.Errorf("the link was closed %d times", n)
		}
	})
}

// A node that already has the current record of the peer that it dials gets a hello without the
// record in return. If its copy is outdated, the hello includes the record.
func TestHelloOmitsKnownRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 3, p2p.Config{})
		a, b, c := s[0], s[1], s[2]
		for _, x := range s {
			x.onStep.set(func(w env.World, from idspace.ID, m wire.Message) {
				if m, ok := m.(*wire.Beacon); ok {
					w.Send(from, &wire.BeaconAck{Seq: m.Seq})
				}
			})
		}
		record, err := b.Record().Node()
		if err != nil {
			t.Fatal(err)
		}
		a.setKnown(b.ID(), record.Stamp())
		a.Act(func(w env.World) { w.SendDial(b.ID(), beacon(1), env.Required) })
		c.setKnown(b.ID(), wire.Stamp{Generation: record.Generation, Version: record.Version - 1})
		c.Act(func(w env.World) { w.SendDial(b.ID(), beacon(1), env.Required) })
		time.Sleep(time.Second)
		for _, x := range []struct {
			at   *testNode
			from *testNode
			has  bool
		}{{b, a, true}, {a, b, false}, {b, c, true}, {c, b, true}} {
			if acks := x.at.got(wire.KindBeaconAck); x.at != b && len(acks) != 1 {
				t.Errorf("%d acks", len(acks))
			}
			hellos := slices.DeleteFunc(x.at.got(wire.KindHello), func(s step) bool { return s.from != x.from.ID() })
			if len(hellos) != 1 || (hellos[0].m.(*wire.Hello).Record != nil) != x.has {
				t.Errorf("hellos %v, want one, with a record: %v", hellos, x.has)
			}
		}
	})
}
