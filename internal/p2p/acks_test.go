package p2p_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// oneWayDelay is the latency between two hosts of the simulated network.
const oneWayDelay = 5 * time.Millisecond

// linked returns two nodes, with an open link from the first to the second.
func linked(t *testing.T) (a, b *testNode) {
	_, s := startNodes(t, 2, p2p.Config{})
	s[0].Act(func(w env.World) { w.SendDial(s[1].ID(), beacon(1), env.Required) })
	time.Sleep(time.Second) // bubble: the calling test's
	return s[0], s[1]
}

// acksAfter sleeps for d, and returns all acknowledgements that a node has received.
func acksAfter(d time.Duration, at *testNode) (all []*wire.Ack) {
	time.Sleep(d) // bubble: the calling test's
	synctest.Wait()
	for _, s := range at.got(wire.KindAck) {
		all = append(all, s.m.(*wire.Ack))
	}
	return all
}

func TestAcksAreDelayedAndCoalesced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := linked(t)
		for tx := range uint64(3) {
			a.Act(func(w env.World) { w.Send(b.ID(), &wire.Ack{Tx: 1 + tx}) })
			time.Sleep(300 * time.Microsecond)
		}
		if early := acksAfter(oneWayDelay, b); len(early) != 0 {
			t.Fatalf("acknowledgements %v were not delayed", early)
		}
		got := acksAfter(100*time.Microsecond, b)
		if len(got) != 1 || got[0].Tx != 3 || !slices.Equal(got[0].Earlier, []uint64{1, 2}) || got[0].WaitedUs != 400 {
			t.Errorf("got %v", got)
		}
	})
}

func TestAckPiggybacksOnOtherFrame(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := linked(t)
		writes := a.Status().Flushes
		a.Act(func(w env.World) { w.Send(b.ID(), &wire.Ack{Tx: 1}) })
		time.Sleep(200 * time.Microsecond)
		a.Act(func(w env.World) { w.Send(b.ID(), beacon(2)) })
		if got := acksAfter(oneWayDelay, b); len(got) != 1 || got[0].WaitedUs != 200 {
			t.Errorf("got %v", got)
		}
		if writes = a.Status().Flushes - writes; writes != 1 {
			t.Errorf("%d writes", writes)
		}
	})
}

func TestAcksAreSplitAtWireLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const many = 2*wire.MaxEarlier + 10
		a, b := linked(t)
		a.Act(func(w env.World) {
			for tx := range uint64(many) {
				w.Send(b.ID(), &wire.Ack{Tx: 1 + tx})
			}
		})
		var all []uint64
		for _, ack := range acksAfter(time.Second, b) {
			all = append(append(all, ack.Earlier...), ack.Tx)
		}
		if len(slices.Compact(all)) != many || !slices.IsSorted(all) {
			t.Errorf("acknowledged: %v", all)
		}
	})
}

func TestAcksSentImmediately(t *testing.T) {
	t.Run("busy", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			a, b := linked(t)
			a.Act(func(w env.World) { w.Send(b.ID(), &wire.Ack{Tx: 1, Busy: true}) })
			if got := acksAfter(oneWayDelay, b); len(got) != 1 || !got[0].Busy {
				t.Errorf("got %v", got)
			}
		})
	})
}
