package mirror_test

import (
	"encoding/json"
	"fmt"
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
	demand(t, shardFile(i), m.get("/hf/team/model/resolve/main/"+shardFile(i)), layer(byte(i), shardSize))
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
	synctest.Test(t, func(t *testing.T) {
		all, hub := shardedCluster(t, 1, 4*shardSize)
		data := layer(99, shardSize)
		_, blob := hub.image("app", "latest", data)
		demand(t, "layer", all[0].get("/v2/app/blobs/"+blob), data)
		pullShardsInOrder(t, all[0])
		hub.set(func() { hub.down = true })
		demand(t, "layer after the scan", all[0].get("/v2/app/blobs/"+blob), data)
	})
}

func TestShardsStayForNextMachine(t *testing.T) {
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
