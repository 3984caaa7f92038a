package heartbeat_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// withBackpointers returns a node with n links that only its neighbors use, so that it sends no
// routine beacons.
func withBackpointers(n int) (s *side, neighbors []idspace.ID) {
	s = newSide("ann", 0)
	for i := range n {
		id := s.ID(fmt.Sprint("neighbor", i))
		s.monitor.OnBeacon(s, id, &wire.Beacon{Use: wire.Use_USE_SPARE, TtlS: 600})
		s.monitor.OnHeard(s, &env.Heard{Peer: id, RTT: 20 * time.Millisecond})
		neighbors = append(neighbors, id)
	}
	return s, neighbors
}

// A queue at a node slows all its links, but one sweep samples at most eight, or one if responses
// are queued for over 100 ms on average.
func TestBeaconsForSlowerLinksShareBudget(t *testing.T) {
	for _, c := range []struct{ slower, queuedMs, want int }{
		{0, 99, 0}, {1, 99, 1}, {8, 99, 8}, {9, 99, 8}, {100, 99, 8}, {100, 101, 1}, {2, 280, 2}, {100, 280, 1},
	} {
		s, neighbors := withBackpointers(100)
		for _, id := range neighbors[:c.slower] {
			s.monitor.OnHeard(s, &env.Heard{Peer: id, RTT: time.Duration(20+c.queuedMs) * time.Millisecond})
		}
		s.Advance(5*time.Second, func(k env.TimerKey) { s.monitor.OnTimer(s, k) })
		if s.beacons != c.want {
			t.Errorf("%+v: %d beacons", c, s.beacons)
		}
	}
}

func TestBeaconRefreshesOnlyDistanceInUse(t *testing.T) {
	for interval, want := range map[time.Duration]int{0: 1, 119 * time.Second: 1, 121 * time.Second: 0} {
		s, neighbors := withBackpointers(1)
		s.monitor.OnRanked(s, &env.Ranked{Peer: neighbors[0]})
		s.Pass(interval)
		s.monitor.OnRanked(s, &env.Ranked{Peer: neighbors[0]})
		if s.beacons != want {
			t.Errorf("two lookups, %v apart, cause %d beacons, want %d", interval, s.beacons, want)
		}
	}
}
