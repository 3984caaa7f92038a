package publish_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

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
		if err := first.PublishObject(t.Context(), one, app); err != nil {
			t.Fatal(err)
		}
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
		return tapestry.WithSeeds(tapestry.SeedList{*host.InfoFromHost(hosts[of])})
	}
	var others []*tapestry.Node
	for i, h := range hosts[1:] {
		others = append(others, nodetest.Start(t, h, seeds(max(1, i))))
	}
	d := nodetest.NewDisk()
	first := nodetest.Start(t, hosts[0], tapestry.WithDatastore(d), seeds(1))
	alone, together, stays := nodetest.GUIDs(1)[0], nodetest.GUIDs(41)[1:], tapestry.GUIDFromBytes([]byte("stays"))
	if _, err := first.PublishObjects(t.Context(), app, slices.Values(append(slices.Clone(together), alone, stays))); err != nil {
		t.Fatal(err)
	}
	cut := func(do func(from, to int)) {
		for i := 1; i < size; i++ {
			do(0, i)
			do(i, 0)
		}
	}
	cut(net.Cut)
	time.Sleep(20 * time.Second) // bubble: virtual time of the calling test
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
	cut(net.Heal)
	if again {
		first = nodetest.Start(t, hosts[0], tapestry.WithDatastore(d), seeds(1))
	}
	time.Sleep(90 * time.Second) // bubble: virtual time of the calling test
	for i, g := range append(slices.Clone(together), alone) {
		if ids, err := nodetest.Replicas(t, others[i%len(others)], g, tapestry.Fresh()); len(ids) > 0 || err != nil && !errors.Is(err, tapestry.ErrNotFound) {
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
		seed := tapestry.WithSeeds(tapestry.SeedList{*host.InfoFromHost(hosts[1])})
		var others []*tapestry.Node
		for _, h := range hosts[1:] {
			others = append(others, nodetest.Start(t, h, seed))
		}
		d, all := nodetest.NewDisk(), nodetest.GUIDs(40)
		first := nodetest.Start(t, hosts[0], tapestry.WithDatastore(d), seed)
		if _, err := first.PublishObjects(t.Context(), app, slices.Values(all)); err != nil {
			t.Fatal(err)
		}
		for i := 1; i < size; i++ {
			net.Cut(0, i)
			net.Cut(i, 0)
		}
		time.Sleep(80 * time.Second)
		if _, err := first.UnpublishObjects(t.Context(), app, slices.Values(all)); err != nil {
			t.Fatal(err)
		}
		first.Close()
		for i := 1; i < size; i++ {
			net.Heal(0, i)
			net.Heal(i, 0)
		}
		nodetest.Start(t, hosts[0], tapestry.WithDatastore(d), seed)
		time.Sleep(5 * time.Second)
		for i, g := range all {
			if ids, err := nodetest.Replicas(t, others[i%len(others)], g); len(ids) > 0 || !errors.Is(err, tapestry.ErrNotFound) {
				t.Errorf("object %d is found: %v, %v", i, ids, err)
			}
		}
	})
}
