package mirror_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror"
)

const (
	shardCount = 8
	shardSize  = 100_000
)

func shardFile(i int) string { return fmt.Sprintf("model-%05d-of-%05d.safetensors", i+1, shardCount) }

// shardedCluster returns machines with caches of the given size, and a hub with a sharded model.
func shardedCluster(t *testing.T, machines int, cacheBytes int64) ([]*machine, *registry) {
	t.Helper()
	hub := newRegistry()
	var listing []map[string]any
	for i := range shardCount {
		sum := hub.modelFile(shardFile(i), layer(byte(i), shardSize))
		listing = append(listing, map[string]any{"path": shardFile(i), "size": shardSize, "lfs": map[string]string{"oid": sum}})
	}
	text, err := json.Marshal(listing)
	if err != nil {
		t.Fatal(err)
	}
	hub.files["/api/models/team/model/tree/c0ffee"], hub.rate = text, shardSize/2
	return cluster(t, machines, hub, func(_ int, cfg *mirror.Config) { cfg.MaxBytes = cacheBytes }), hub
}

func pullShard(t *testing.T, m *machine, i int) {
	t.Helper()
	checkBody(t, shardFile(i), m.get("/hf/team/model/resolve/main/"+shardFile(i)), layer(byte(i), shardSize))
}

func pullShardsInOrder(t *testing.T, m *machine) {
	t.Helper()
	for i := range shardCount {
		pullShard(t, m, i)
	}
}

func pullShardsConcurrently(t *testing.T, m *machine) {
	t.Helper()
	var pulls sync.WaitGroup
	for i := range shardCount {
		pulls.Go(func() { pullShard(t, m, i) })
	}
	pulls.Wait()
}

func TestShardsDoNotFlushCache(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		all, hub := shardedCluster(t, 1, 4*shardSize)
		data := layer(99, shardSize)
		_, blob := hub.image("app", "latest", data)
		checkBody(t, "layer", all[0].get("/v2/app/blobs/"+blob), data)
		pullShardsInOrder(t, all[0])
		hub.set(func() { hub.down = true })
		checkBody(t, "layer after the scan", all[0].get("/v2/app/blobs/"+blob), data)
	})
}

func TestShardsStayForNextMachine(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name   string
		pull   func(*testing.T, *machine)
		cached int // shards
	}{
		{"in order", pullShardsInOrder, 3},
		{"concurrently", pullShardsConcurrently, 3},
		{"model fits", pullShardsConcurrently, shardCount},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				all, hub := shardedCluster(t, 2, int64(test.cached)*shardSize)
				hub.rate = shardSize * 2
				test.pull(t, all[0])
				time.Sleep(time.Second)
				test.pull(t, all[1])
				if from := all[1].received(t); from["elsewhere"] < (test.cached-1)*shardSize {
					t.Errorf("received %v, want at least %d shards from the peer", from, test.cached-1)
				}
			})
		})
	}
}

func TestShardsReachMachinesThatDownloadTogether(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		all, hub := shardedCluster(t, 3, 2*shardSize)
		var pulls sync.WaitGroup
		for _, m := range all {
			pulls.Go(func() { pullShardsInOrder(t, m) })
		}
		pulls.Wait()
		if times := float64(hub.sent) / (shardCount * shardSize); times > 1.5 {
			t.Errorf("origin sent the model %.2f times", times)
		}
	})
}

// fillQuota starts slow downloads of the first two shards, and returns a function that awaits them.
func fillQuota(t *testing.T, m *machine, hub *registry) (wait func()) {
	t.Helper()
	var pulls sync.WaitGroup
	for i := range 2 {
		pulls.Go(func() { pullShard(t, m, i) })
	}
	for started := false; !started; {
		time.Sleep(10 * time.Millisecond) // bubble: that of the test
		hub.set(func() {
			const dir = "/team/model/resolve/main/"
			started = hub.asked["GET "+hub.cdn[dir+shardFile(0)]] > 0 &&
				hub.asked["GET "+hub.cdn[dir+shardFile(1)]] > 0
		})
	}
	return pulls.Wait
}

func TestExcessShardUsesPeerDuringOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		all, hub := shardedCluster(t, 2, 4*shardSize)
		const last = shardCount - 1
		other := layer(99, 2*shardSize) // limits the quota to half of the cache
		_, blob := hub.image("app", "latest", other)
		checkBody(t, "layer", all[1].get("/v2/app/blobs/"+blob), other)
		time.Sleep(time.Second)
		pullShard(t, all[0], last)
		url := "/hf/team/model/resolve/main/" + shardFile(last)
		all[1].ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodHead, url+"?ns=registry.example", nil))
		defer fillQuota(t, all[1], hub)()
		hub.set(func() { hub.down = true })
		pullShard(t, all[1], last)
	})
}

func TestFailedShardListingIsRetried(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const path = "/api/models/team/model/tree/c0ffee"
		all, hub := shardedCluster(t, 1, 4*shardSize)
		listing := hub.files[path]
		hub.set(func() { delete(hub.files, path) })
		pullShard(t, all[0], 0)
		hub.set(func() { hub.files[path] = listing })
		pullShardsInOrder(t, all[0])
		if got := hub.asked["GET "+path]; got != 2 {
			t.Errorf("directory was listed %d times, want 2", got)
		}
	})
}
