package cache

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
)

func TestQueueNamesPredecessorInZone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q queues
		for _, c := range []struct {
			wait      time.Duration
			zone      string
			by, after peer.ID
			position  int
		}{
			{0, "a", "a1", "", 1},
			{0, "b", "b1", "", 2},
			{time.Second, "a", "a2", "a1", 3},
			{0, "b", "b2", "b1", 4},
			{queueTTL + time.Second, "a", "a3", "", 1},
		} {
			time.Sleep(c.wait)
			at := q.join(queueKey{zone: c.zone}, peer.AddrInfo{ID: c.by})
			var after peer.ID
			if at.After != nil {
				after = at.After.ID
			}
			if after != c.after || at.Position != c.position {
				t.Errorf("%s: after %q at %d, want %q at %d", string(c.by), string(after), at.Position, string(c.after), c.position)
			}
		}
	})
}
