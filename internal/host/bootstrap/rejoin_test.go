package bootstrap

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestRejoinBacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := &fakeSource{infos: testPeers(1)}
		n, lost := startNode(t, source.lookup), time.Now()
		n.isolated.Store(true)
		n.CheckIsolation()
		// The test ends within 5 minutes, before the earliest periodic refresh.
		time.Sleep(3 * time.Minute)
		calls := source.calls()
		// The mean delays are 1, 2, 4, 8, 16, 32, 60, 60 … s, each jittered by a factor of 0.5 to 1.5.
		if len(calls) < 6 || len(calls) > 12 || calls[0].Sub(lost) > 1500*time.Millisecond || calls[0].Sub(lost) < 500*time.Millisecond {
			t.Errorf("%d lookups, the first after %v", len(calls), calls[0].Sub(lost))
		}
		if last := calls[len(calls)-1].Sub(calls[len(calls)-2]); last < 15*time.Second || last > 90*time.Second {
			t.Errorf("the last two lookups were %v apart", last)
		}
		if len(n.updates) != len(calls) || !slices.Equal(<-n.updates, testIDs(1)) {
			t.Errorf("want the seed to be passed to the node after each of %d lookups", len(calls))
		}
		n.isolated.Store(false)
		time.Sleep(100 * time.Second)
		if more := len(source.calls()) - len(calls); more != 0 {
			t.Errorf("%d more lookups after the node got a neighbor", more)
		}
	})
}

func TestSeedsAreRefreshedPeriodically(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := &fakeSource{infos: testPeers(1)}
		startNode(t, source.lookup)
		time.Sleep(time.Hour)
		if calls := len(source.calls()); calls < 4 || calls > 12 {
			t.Errorf("%d lookups in an hour, want 4 to 12", calls)
		}
	})
}
