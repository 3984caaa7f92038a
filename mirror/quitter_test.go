package mirror_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

// The peer proves the last chunk, sends a forged first one, and leaves the rest to the origin.
func TestLiarThatQuitsIsBanned(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin, data := newRegistry(), layer(1, 5*blobs.PartSize)
		other := slices.Concat(layer(2, blobs.PartSize), data[blobs.PartSize:])
		_, blob := origin.image("app", "latest", data)
		all := cluster(t, 2, origin, nil)
		q := liar{data: other, states: slices.Concat(statesOf(t, other)[:3*32], statesOf(t, data)[3*32:]), quitAt: blobs.PartSize}
		q.offer(t, all[1], data)
		all[0].get("/v2/app/blobs/" + blob) // cut off
		time.Sleep(10 * time.Second)
		checkBody(t, "again", all[0].get("/v2/app/blobs/"+blob), data)
		if from := all[0].received(t); from["elsewhere"] == 0 || from["elsewhere"] > 2*blobs.PartSize || from["origin"] > 2*len(data) {
			t.Errorf("received %v", from)
		}
	})
}

func TestFalseSizeDoesNotFlushCache(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin, data, junk := newRegistry(), layer(1, 2*blobs.PartSize), layer(2, 12*blobs.PartSize)
		_, blob := origin.image("app", "latest", data)
		all := cluster(t, 2, origin, nil)
		(&liar{data: junk, states: statesOf(t, junk), fresh: true}).offer(t, all[1], data)
		all[0].get("/v2/app/manifests/latest")
		checkBody(t, "layer", all[0].get("/v2/app/blobs/"+blob), data)
		if from := all[0].received(t); from["elsewhere"] > blobs.PartSize {
			t.Errorf("received %v", from)
		}
	})
}
