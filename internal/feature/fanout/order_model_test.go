package fanout

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A modelSender numbers its calls from 1 on. It keeps a message for a random time after its call.
type modelSender struct {
	headers       []*wire.ServersHeader // of all calls
	returned      [][]uint64            // for each call, those that had returned when it began
	running, held spans
}

func (s *modelSender) begin() *wire.ServersHeader {
	seq := uint64(len(s.headers) + 1)
	h := &wire.ServersHeader{
		Seq: seq, First: 1, Running: s.running.covered(maxRuns).pack(), Held: s.held.newest(maxHeld).pack(),
	}
	s.headers, s.returned = append(s.headers, h), append(s.returned, slices.Collect(between(1, seq).minus(s.running).all()))
	s.running = s.running.plus(only(seq))
	return h
}

// anyOf returns a random element of a set, or the empty set.
func anyOf(rng *rand.Rand, set spans) spans {
	all := slices.Collect(set.all())
	if len(all) == 0 {
		return nil
	}
	return only(all[rng.IntN(len(all))])
}

// The network loses, delays and duplicates messages, and the server overflows and restarts. It
// handles no message twice or after a later one, and in the end has handled or counted each.
func TestOrderModel(t *testing.T) {
	t.Parallel()
	for _, seed := range sizetest.Search(t, 1, sizetest.Of(50, 300, 5000)) {
		rng := rand.New(rand.NewPCG(seed, 3))
		d, s := newDesk(oneOf(rng, 1, 4, 1000)), new(modelSender)
		callers, loss := uint64(1+rng.IntN(4)), rng.IntN(4)
		deliver := func(h *wire.ServersHeader) {
			d.arrive(new(wire.ServersMessage), h)
			d.advance(0)
		}
		deliver(s.begin()) // The subscription begins.
		s.running = nil
		for range 300 {
			switch step := rng.IntN(100); {
			case step < 25 && s.running.count() < callers:
				if h := s.begin(); rng.IntN(5) >= loss {
					deliver(h)
				}
			case step < 50:
				ended := anyOf(rng, s.running)
				s.running, s.held = s.running.minus(ended), s.held.plus(ended.when(rng.IntN(3) > 0))
			case step < 60:
				s.held = s.held.minus(anyOf(rng, s.held))
			case step < 75:
				deliver(s.headers[max(len(s.headers)-1-rng.IntN(8), 0)])
			case step < 90:
				d.finish()
				d.advance(0)
			case step < 99:
				d.advance([]time.Duration{time.Second, GapTimeout, time.Hour}[rng.IntN(3)])
			default:
				d.restart()
			}
		}
		drain := func() {
			for range s.headers {
				d.finish()
				d.advance(GapTimeout)
			}
		}
		drain()
		s.running, s.held = nil, nil
		deliver(s.begin())
		drain()
		if d.queue.bytes != 0 || len(d.waiting) > 0 {
			t.Errorf("seed %d: %d bytes and the messages %v remain", seed, d.queue.bytes, d.waiting)
		}
		var missed uint64
		for i, earlier := range d.starts {
			missed += earlier.missed
			for _, later := range d.starts[i+1:] {
				if later.seq == earlier.seq || slices.Contains(s.returned[earlier.seq-1], later.seq) {
					t.Fatalf("seed %d: %d was handled after %d", seed, later.seq, earlier.seq)
				}
			}
		}
		if len(d.starts)+int(missed) != len(s.headers) {
			t.Errorf("seed %d: of %d messages, %d were handled and %d counted", seed, len(s.headers), len(d.starts), missed)
		}
	}
}
