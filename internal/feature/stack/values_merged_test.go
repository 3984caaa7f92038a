package stack_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"
	"github.com/libp2p/go-libp2p/core/host"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/aggregate"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// merge merges change into the value with the given key, and returns the result and its token. If
// change is nil, merge only reads.
func merge[T aggregate.Mergeable[T]](t *testing.T, n *tapestry.Node, key string, change *T, opts ...tapestry.MergeOption) (T, []byte) {
	t.Helper()
	var delta []byte
	var err error
	if change != nil {
		if delta, err = aggregate.Answer(*change); err != nil {
			t.Fatal(err)
		}
	}
	m, err := n.MergeValue(t.Context(), key, "stats", delta, opts...)
	if err != nil {
		t.Fatal(err)
	}
	value, err := aggregate.Read[T](m.Value)
	if err != nil {
		t.Fatal(err)
	}
	return value, m.Token
}

// All nodes update a counter, before and during a network partition. Every node sees all updates
// after the partition heals and three nodes crash.
func TestMergeValueConvergesAfterPartition(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const hosts = 16
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1, Latency: func(int, int) time.Duration { return 10 * time.Millisecond }})
		nodes := nodetest.Greeters(t, net.Hosts(hosts), tapestry.WithDatastore(dssync.MutexWrap(datastore.NewMapDatastore())))
		for _, n := range nodes {
			n.HandleMerge("stats", aggregate.Merger[aggregate.Tally]{})
		}
		if none, _ := merge[aggregate.Tally](t, nodes[3], "visits", nil); none.Total() != 0 {
			t.Errorf("before the first update: %v", none)
		}
		count := func(nodes []*tapestry.Node, to int64) {
			var calls sync.WaitGroup
			for _, n := range nodes {
				calls.Go(func() {
					for i := range to {
						tally, token := merge(t, n, "visits", &aggregate.Tally{n.ID().Short(): i + 1})
						if seen, _ := merge[aggregate.Tally](t, nodes[0], "visits", nil, tapestry.After(token)); seen[n.ID().Short()] < i+1 || tally.Total() > seen.Total() {
							t.Errorf("%v, and then %v", tally, seen)
						}
					}
				})
			}
			calls.Wait()
		}
		count(nodes, 3)
		cut := func(do func(from, to int)) {
			for a := range hosts {
				for b := range hosts {
					if (a < hosts/2) != (b < hosts/2) {
						do(a, b)
					}
				}
			}
		}
		cut(net.Cut)
		time.Sleep(time.Minute)
		count(nodes[:hosts/2], 5)
		count(nodes[hosts/2:], 7)
		cut(net.Heal)
		time.Sleep(2 * time.Minute)
		for _, dead := range []int{1, 6, 11} {
			net.Crash(dead)
		}
		time.Sleep(time.Minute)
		for i, n := range nodes {
			if i == 1 || i == 6 || i == 11 {
				continue
			}
			if tally, _ := merge[aggregate.Tally](t, n, "visits", nil); tally.Total() != hosts/2*(5+7) {
				t.Errorf("host %d sees %d of %d", i, tally.Total(), hosts/2*(5+7))
			}
		}
		if _, err := nodes[0].MergeValue(t.Context(), "visits", "other", nil); !errors.Is(err, tapestry.ErrNoHandler) {
			t.Errorf("without a merger: %v", err)
		}
		if _, err := nodes[0].MergeValue(t.Context(), "visits", "stats", nil, tapestry.After([]byte("?"))); !errors.Is(err, tapestry.ErrOption) {
			t.Errorf("with an invalid token: %v", err)
		}
		if err := nodes[0].Routing().PutValue(t.Context(), "/merge/x", []byte("x")); err == nil {
			t.Error("PutValue accepted a key in the merge namespace")
		}
	})
}

// Successive updates from a single writer accumulate.
func TestMergeValueWithSingleWriter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Greeters(t, p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(5))
		for _, n := range nodes {
			n.HandleMerge("stats", aggregate.Merger[aggregate.Entries]{})
		}
		if _, err := nodes[0].MergeValue(t.Context(), "settings", "stats", []byte("5")); err == nil {
			t.Error("a first update that cannot be merged was accepted")
		}
		one, other := aggregate.Put("a", "1"), aggregate.Put("b", "2")
		merge(t, nodes[0], "settings", &one)
		merge(t, nodes[0], "settings", &other)
		for i, n := range nodes {
			got, _ := merge[aggregate.Entries](t, n, "settings", nil)
			if want := map[string]string{"a": "1", "b": "2"}; !maps.Equal(got.Values(), want) {
				t.Errorf("node %d sees %v, want %v", i, got.Values(), want)
			}
		}
	})
}

// An update that would exceed a value's size limit is refused, and does not block later updates.
func TestMergeValueRefusesOversizedUpdate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		nodes := nodetest.Greeters(t, net.Hosts(5))
		for _, n := range nodes {
			n.HandleMerge("stats", aggregate.Merger[aggregate.Entries]{})
		}
		put := func(n *tapestry.Node, name string, size int) error {
			change, err := aggregate.Answer(aggregate.Put(name, strings.Repeat("x", size)))
			if err == nil {
				_, err = n.MergeValue(t.Context(), "settings", "stats", change)
			}
			return err
		}
		if err := put(nodes[0], "large", 7000); err != nil {
			t.Fatal(err)
		}
		if err := put(nodes[1], "too large", 3000); !errors.Is(err, tapestry.ErrLimit) {
			t.Errorf("oversized update: %v", err)
		}
		cut := func(do func(from, to int)) {
			for i := range 4 {
				do(i, 4)
				do(4, i)
			}
		}
		cut(net.Cut)
		if err := put(nodes[4], "too large and alone", 3000); err == nil {
			t.Error("an update succeeded on an isolated node")
		}
		cut(net.Heal)
		time.Sleep(time.Minute)
		merge[aggregate.Entries](t, nodes[4], "settings", nil)
		put(nodes[4], "4", 10) // may fail because it still includes the oversized update
		for i, n := range nodes {
			if err := put(n, fmt.Sprint(i), 10); err != nil {
				t.Errorf("node %d: %v", i, err)
			}
		}
		if got, _ := merge[aggregate.Entries](t, nodes[2], "settings", nil); len(got.Values()) != 1+len(nodes) {
			t.Errorf("%d entries", len(got.Values()))
		}
	})
}

// Values that the only node of an overlay has just written survive when other nodes join and become
// their roots.
func TestMergeValueSurvivesJoinsAfterWrite(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hosts := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(6)
		first := nodetest.Start(t, hosts[0])
		first.HandleMerge("stats", aggregate.Merger[aggregate.Tally]{})
		const keys = 20
		for i := range keys {
			merge(t, first, fmt.Sprint(i), &aggregate.Tally{"first": 1})
		}
		var joins sync.WaitGroup
		nodes := make([]*tapestry.Node, len(hosts))
		for i := 1; i < len(hosts); i++ {
			joins.Go(func() {
				nodes[i] = nodetest.Start(t, hosts[i], tapestry.WithSeeds(tapestry.SeedList{*host.InfoFromHost(hosts[0])}))
				nodes[i].HandleMerge("stats", aggregate.Merger[aggregate.Tally]{})
			})
		}
		joins.Wait()
		time.Sleep(time.Minute)
		missing := 0
		for i := range keys {
			if tally, _ := merge[aggregate.Tally](t, nodes[5], fmt.Sprint(i), nil); tally.Total() != 1 {
				missing++
			}
		}
		if missing > 0 {
			t.Errorf("%d of %d values are lost", missing, keys)
		}
	})
}

// Nodes update a value during random restarts and partitions. A node that passes another node's
// token to After sees every update that the other node saw. All nodes converge in the end.
func TestMergeValueUnderRandomFaults(t *testing.T) {
	t.Parallel()
	for _, seed := range sizetest.Search(t, 0, sizetest.Of(1, 2, 2)) {
		synctest.Test(t, func(t *testing.T) {
			const hosts = 8
			rng := rand.New(rand.NewPCG(seed, 0))
			c := nodetest.NewClusterOn(t, p2ptest.Config{Seed: seed, Latency: func(int, int) time.Duration { return 20 * time.Millisecond }})
			c.BeforeJoin(func(m *nodetest.Member) { m.HandleMerge("stats", aggregate.Merger[aggregate.Tally]{}) })
			for range hosts {
				c.Add()
			}
			time.Sleep(10 * time.Second)
			var token []byte
			seen, acknowledged, counts := aggregate.Tally{}, aggregate.Tally{}, aggregate.Tally{}
			for range 12 {
				switch rng.IntN(4) {
				case 0:
					c.Net.HealPartitions()
					c.Partition(slices.DeleteFunc(slices.Clone(c.Live), func(*nodetest.Member) bool { return rng.IntN(2) == 0 })...)
				case 1:
					c.Net.HealPartitions()
				case 2:
					m := c.Live[rng.IntN(hosts)]
					c.Kill(m)
					time.Sleep(time.Duration(rng.Int64N(20e9)))
					c.Net.HealPartitions()
					c.Restart(m, m.Disk)
				}
				for range 3 {
					h := c.Live[rng.IntN(hosts)]
					name := h.ID().Short()
					counts[name]++
					delta, err := aggregate.Answer(aggregate.Tally{name: counts[name]})
					if err != nil {
						t.Fatal(err)
					}
					ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
					m, err := h.MergeValue(ctx, "visits", "stats", delta, tapestry.After(token))
					cancel()
					if err != nil {
						continue // most roots, or the updates that the token covers, are unreachable
					}
					value, err := aggregate.Read[aggregate.Tally](m.Value)
					if err != nil {
						t.Fatal(err)
					}
					for writer, count := range seen {
						if value[writer] < count {
							t.Errorf("seed %d: %s sees %d of %s with a token from a node that saw %d", seed, name, value[writer], writer, count)
						}
					}
					acknowledged[name] = counts[name]
					seen, token = value, m.Token
				}
				time.Sleep(time.Duration(rng.Int64N(20e9)))
			}
			c.Net.HealPartitions()
			time.Sleep(time.Minute)
			for _, h := range c.Live { // a read also sends the node's updates that have not reached a root yet
				merge[aggregate.Tally](t, h.Node, "visits", nil)
			}
			time.Sleep(time.Minute)
			first, _ := merge[aggregate.Tally](t, c.Live[0].Node, "visits", nil)
			for _, h := range c.Live {
				value, _ := merge[aggregate.Tally](t, h.Node, "visits", nil)
				if !maps.Equal(value, first) {
					t.Errorf("seed %d: %v and %v", seed, first, value)
				}
			}
			for writer, count := range acknowledged {
				if first[writer] < count {
					t.Errorf("seed %d: %d of %s in the end, %d were acknowledged", seed, first[writer], writer, count)
				}
			}
		})
	}
}
