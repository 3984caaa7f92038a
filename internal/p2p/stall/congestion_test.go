package stall

import "testing"

func TestCongestionNeedsSeveralTroubledConns(t *testing.T) {
	for _, want := range []struct {
		troubled, healthy int
		congested         bool
	}{{0, 0, false}, {1, 0, false}, {2, 0, false}, {3, 0, true}, {3, 6, true}, {3, 7, false}} {
		for _, trouble := range []counters{{acks: 1, lost: 1}, {acks: 1, queued: maxQueueDelay + 1}} {
			var c census
			c.add(counters{}, counters{lost: 1}) // A dead peer does not count.
			for range want.troubled {
				c.add(counters{}, trouble)
			}
			for range want.healthy {
				c.add(counters{}, counters{acks: 1, queued: maxQueueDelay})
			}
			if c.congested() != want.congested {
				t.Errorf("%+v: got %v, want %+v", trouble, c.congested(), want)
			}
		}
	}
}
