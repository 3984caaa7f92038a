package mirror_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

func TestPullUsesFirstPeerWithRoomForStream(t *testing.T) {
	t.Parallel()
	for _, busy := range [][2]time.Duration{{time.Hour, 0}, {0, time.Hour}, {7050 * time.Millisecond, time.Hour}} {
		synctest.Test(t, func(t *testing.T) {
			origin, data := newRegistry(), layer(1, 1<<20)
			_, blob := origin.image("app", "latest", data)
			all := cluster(t, 3, origin, nil)
			for i := range busy {
				checkBody(t, "layer", all[i].get("/v2/app/blobs/"+blob), data)
			}
			time.Sleep(time.Minute)
			for i, d := range busy {
				if d > 0 {
					nodetest.Saturate(t, all[2].node, all[i].node, d)
				}
			}
			// If all are saturated, the machine waits only because the origin is down.
			origin.set(func() { origin.down = min(busy[0], busy[1]) > 0 })
			began := time.Now()
			checkBody(t, "layer", all[2].get("/v2/app/blobs/"+blob), data)
			if took, got := time.Since(began), all[2].received(t); took > min(busy[0], busy[1])+time.Second || got["origin"] > 0 {
				t.Errorf("peers busy for %v: received %v in %v", busy, got, took)
			}
		})
	}
}
