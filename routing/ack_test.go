package routing_test

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// rttRecorder is an Env that records the RTT samples which a router posts.
type rttRecorder struct {
	sink
	rtts []time.Duration
}

func (s *rttRecorder) Post(l env.Local) {
	if h, ok := l.(*env.Heard); ok {
		s.rtts = append(s.rtts, h.RTT)
	}
}

func TestAckCoversSeveralEnvelopes(t *testing.T) {
	for waited, want := range map[uint32]time.Duration{
		700:    9300 * time.Microsecond,
		90_000: 10*time.Millisecond - wire.MaxAckWait, // the router caps the reported ack delay
	} {
		r, m, from := populatedRouter(t, 1000, links.New(links.Config{}.WithDefaults()))
		e := &rttRecorder{rng: rand.New(rand.NewPCG(1, 1))}
		for range 4 {
			m.Call++
			r.OnRouted(e, from, m.Copy())
		}
		e.now = e.now.Add(10 * time.Millisecond)
		ack := &wire.Ack{Tx: 3, Earlier: []uint64{1, 2, 2, 77}, WaitedUs: waited}
		r.OnAck(e, from, ack)
		if r.Pending() != 4 {
			t.Errorf("%d pending after another node's acknowledgement, want 4", r.Pending())
		}
		r.OnAck(e, r.Next(wire.ID(m.Key)).To, ack)
		if r.Pending() != 1 || len(e.rtts) != 1 || e.rtts[0] != want {
			t.Errorf("%d pending, want 1; RTT samples %v, want %v", r.Pending(), e.rtts, want)
		}
	}
}
