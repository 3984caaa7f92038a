package objects_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// Concurrent PublishObject calls share signatures and messages. Without this batching, many of 3000
// concurrent publishes time out.
func TestPublishConcurrently(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		opt     tapestry.Option
		objects int
	}{
		"batched":  {tapestry.WithDatastore(dssync.MutexWrap(datastore.NewMapDatastore())), sizetest.Of(1000, 3000, 3000)},
		"separate": {tapestry.WithSeparatePublishes(), 200},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				nodes := nodetest.Greeters(t, p2ptest.NewNet(t, p2ptest.Config{
					Seed: 1, Latency: func(int, int) time.Duration { return 10 * time.Millisecond },
				}).Hosts(12), c.opt)
				began := time.Now()
				var calls sync.WaitGroup
				for i := range c.objects {
					calls.Go(func() {
						if err := nodes[3].PublishObject(t.Context(), tapestry.GUIDFromBytes(fmt.Append(nil, i)), "greeter"); err != nil {
							t.Error(err)
						}
					})
				}
				calls.Wait()
				if took := time.Since(began); took > 500*time.Millisecond {
					t.Errorf("it took %v", took)
				}
				published := 0
				for range nodes[3].Published() {
					published++
				}
				if published != c.objects {
					t.Errorf("%d objects are published", published)
				}
				for i := range 50 {
					g := tapestry.GUIDFromBytes(fmt.Append(nil, i*c.objects/50))
					if _, err := nodes[i%12].RouteToObject(t.Context(), g, "greeter", nil); err != nil {
						t.Error(err)
					}
				}
			})
		})
	}
}

// Withdrawn objects do not count against the pointer limit, so over time a node can publish many
// more objects than the limit.
func TestWithdrawalFreesCapacity(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const limit, rounds = 100, 10
		_, first, others := nodetest.WithDisk(t, 5, nodetest.NewDisk(), tapestry.WithLimits(tapestry.Limits{PointersPerNode: limit}))
		for round := range rounds {
			var all []tapestry.GUID
			for i := range limit * 4 / 5 {
				all = append(all, tapestry.GUIDFromBytes(fmt.Appendf(nil, "%d of round %d", i, round)))
			}
			if r, err := first.PublishObjects(t.Context(), app, slices.Values(all)); err != nil {
				t.Fatalf("round %d: %d published: %v", round, r.Placed, err)
			}
			if r, err := first.UnpublishObjects(t.Context(), app, slices.Values(all)); err != nil {
				t.Fatalf("round %d: withdrawal: %+v: %v", round, r, err)
			}
		}
		one := tapestry.GUIDFromBytes([]byte("one more"))
		check(t, first.PublishObject(t.Context(), one, app))
		if ids, err := nodetest.Replicas(t, others[0], one); err != nil || len(ids) != 1 {
			t.Errorf("%v, %v", ids, err)
		}
		if err := first.UnpublishObject(t.Context(), one, app); err != nil {
			t.Error(err)
		}
	})
}

// Objects are withdrawn during a network outage. The withdrawals must reach all nodes soon after
// the outage ends, even if the server restarted in between.
func TestWithdrawalPropagatesAfterOutage(t *testing.T) {
	t.Parallel()
	for _, again := range []bool{false, true} {
		t.Run(fmt.Sprintf("restart=%v", again), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { testWithdrawalDuringOutage(t, again) })
		})
	}
}

func testWithdrawalDuringOutage(t *testing.T, again bool) {
	const size = 6
	net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
	hosts := net.Hosts(size, tapestry.HostOptions(tapestry.DefaultMaxLinks))
	seeds := func(of int) tapestry.Option {
		return tapestry.WithSeeds(nodetest.Seeds(hosts[of]))
	}
	var others []*tapestry.Node
	for i, h := range hosts[1:] {
		others = append(others, nodetest.Start(t, h, seeds(max(1, i))))
	}
	d := nodetest.NewDisk()
	first := nodetest.Start(t, hosts[0], tapestry.WithDatastore(d), seeds(1))
	alone := nodetest.GUIDs(1)[0]
	together := nodetest.GUIDs(41)[1:]
	stays := tapestry.GUIDFromBytes([]byte("stays"))
	check(t, nodetest.ErrorOf(first.PublishObjects(t.Context(), app, slices.Values(append(slices.Clone(together), alone, stays)))))
	net.Partition(0)
	sleep(20 * time.Second)
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
	defer cancel()
	if err := first.UnpublishObject(ctx, alone, app); err == nil {
		t.Error("the withdrawal succeeded although no root was reachable")
	}
	// The batch may succeed, because the isolated node considers itself the root of every key.
	_, _ = first.UnpublishObjects(t.Context(), app, slices.Values(together))
	if again {
		first.Close()
	}
	net.HealPartitions()
	if again {
		first = nodetest.Start(t, hosts[0], tapestry.WithDatastore(d), seeds(1))
	}
	sleep(90 * time.Second)
	for i, g := range append(slices.Clone(together), alone) {
		if ids, err := nodetest.Replicas(t, others[i%len(others)], g, tapestry.Fresh()); len(ids) > 0 || (err != nil && !errors.Is(err, tapestry.ErrNotFound)) {
			t.Errorf("object %d is found: %v, %v", i, ids, err)
		}
	}
	if ids, err := nodetest.Replicas(t, others[0], stays); err != nil || !slices.Equal(ids, []tapestry.ID{first.ID()}) {
		t.Errorf("object that was not withdrawn: %v, %v", ids, err)
	}
}

// A node that is isolated for more than a minute considers itself the whole overlay, so its
// withdrawals succeed locally. They must still reach the other nodes when it rejoins, even after a
// restart.
func TestWithdrawalWhileIsolatedSurvivesRestart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const size = 5
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 3})
		hosts := net.Hosts(size, tapestry.HostOptions(tapestry.DefaultMaxLinks))
		seed := tapestry.WithSeeds(nodetest.Seeds(hosts[1]))
		var others []*tapestry.Node
		for _, h := range hosts[1:] {
			others = append(others, nodetest.Start(t, h, seed))
		}
		d := nodetest.NewDisk()
		all := nodetest.GUIDs(40)
		first := nodetest.Start(t, hosts[0], tapestry.WithDatastore(d), seed)
		check(t, nodetest.ErrorOf(first.PublishObjects(t.Context(), app, slices.Values(all))))
		net.Partition(0)
		time.Sleep(80 * time.Second)
		check(t, nodetest.ErrorOf(first.UnpublishObjects(t.Context(), app, slices.Values(all))))
		first.Close()
		net.HealPartitions()
		nodetest.Start(t, hosts[0], tapestry.WithDatastore(d), seed)
		time.Sleep(5 * time.Second)
		for i, g := range all {
			if ids, err := nodetest.Replicas(t, others[i%len(others)], g); len(ids) > 0 || !errors.Is(err, tapestry.ErrNotFound) {
				t.Errorf("object %d is found: %v, %v", i, ids, err)
			}
		}
	})
}
