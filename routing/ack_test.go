package routing_test

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/links"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// stopwatch is an Env that notes the round trips that a router has measured.
type stopwatch struct {
	sink
	rtts []time.Duration
}

func (s *stopwatch) Post(l env.Local) {
	if h, ok := l.(*env.Heard); ok {
		s.rtts = append(s.rtts, h.RTT)
	}
}

func TestOneAcknowledgementForSeveralEnvelopes(t *testing.T) {
	for waited, want := range map[uint32]time.Duration{
		700:    9300 * time.Microsecond,
		90_000: 10*time.Millisecond - wire.MaxAckWait, // it cannot seem as near as it likes
	} {
		r, m, from := busyRouter(t, 1000, links.New(links.Config{}.WithDefaults()))
		e := &stopwatch{sink: sink{rng: rand.New(rand.NewPCG(1, 1))}}
		for range 4 {
			m.Call++
			r.OnRouted(e, from, m.Copy())
		}
		e.now = e.now.Add(10 * time.Millisecond)
		ack := &wire.Ack{Tx: 3, Earlier: []uint64{1, 2, 2, 77}, WaitedUs: waited}
		if r.OnAck(e, from, ack); r.Pending() != 4 {
			t.Errorf("%d wait after another node's acknowledgement, want 4", r.Pending())
		}
		if r.OnAck(e, r.Next(wire.ID(m.Key)).To, ack); r.Pending() != 1 || len(e.rtts) != 1 || e.rtts[0] != want {
			t.Errorf("%d wait, want 1; round trips %v, want %v", r.Pending(), e.rtts, want)
		}
	}
}
