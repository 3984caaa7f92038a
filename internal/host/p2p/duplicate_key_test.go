package p2p_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

func TestDuplicateKeyIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, s := startNodes(t, 2, p2p.Config{Generation: 1})
		a, b := s[0], s[1]
		b.Act(func(w env.World) { w.SendDial(a.ID(), beacon(1)) })
		useLink(b, a, wire.Use_USE_LEAF)
		time.Sleep(time.Minute)
		if faults := b.Status().Faults; len(faults) != 0 {
			t.Errorf("alone: %v", faults)
		}
		twin := start(t, net.Again(1), p2p.Config{Generation: 2})
		introduce(a, twin)
		twin.Act(func(w env.World) { w.SendDial(a.ID(), beacon(2)) })
		time.Sleep(time.Second)
		if faults := b.Status().Faults; faults["another node has this one's key"] != 1 {
			t.Errorf("faults: %v", faults)
		}
	})
}
