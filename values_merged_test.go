package tapestry_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"

	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/aggregate"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// merge adds something to a value, if it is not nil, and returns the result.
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

// TestAllChangesOfAValueAreThereInTheEnd counts from all nodes, also while the overlay is split in
// two, and after some nodes have died.
func TestAllChangesOfAValueAreThereInTheEnd(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const hosts = 16
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1, Latency: func(int, int) time.Duration { return 10 * time.Millisecond }})
		nodes := nodetest.Greeters(t, net.Hosts(hosts), tapestry.WithDatastore(dssync.MutexWrap(datastore.NewMapDatastore())))
		for _, n := range nodes {
			n.HandleMerge("stats", aggregate.Merger[aggregate.Tally]{})
		}
		if none, _ := merge[aggregate.Tally](t, nodes[3], "visits", nil); none.Total() != 0 {
			t.Errorf("before anybody has counted: %v", none)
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
		time.Sleep(time.Minute) // bubble: that of the test
		count(nodes[:hosts/2], 5)
		count(nodes[hosts/2:], 7)
		cut(net.Heal)
		time.Sleep(2 * time.Minute) // bubble: that of the test
		for _, dead := range []int{1, 6, 11} {
			net.Crash(dead)
		}
		time.Sleep(time.Minute) // bubble: that of the test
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
			t.Errorf("with no token: %v", err)
		}
		if err := nodes[0].Routing().PutValue(t.Context(), "/merge/x", []byte("x")); err == nil {
			t.Error("a merged value was put as another")
		}
	})
}

// TestUpdatesOfOneNodeAddUp changes a value that nobody else writes to.
func TestUpdatesOfOneNodeAddUp(t *testing.T) {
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

// TestAnUpdateWithoutRoomHarmsNoOther fills a value, and has one node add too much.
func TestAnUpdateWithoutRoomHarmsNoOther(t *testing.T) {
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
			t.Errorf("without room: %v", err)
		}
		cut := func(do func(from, to int)) {
			for i := range 4 {
				do(i, 4)
				do(4, i)
			}
		}
		cut(net.Cut)
		if err := put(nodes[4], "too large and alone", 3000); err == nil {
			t.Error("nobody had it")
		}
		cut(net.Heal)
		time.Sleep(time.Minute) // bubble: that of the test
		merge[aggregate.Entries](t, nodes[4], "settings", nil)
		put(nodes[4], "4", 10) // may still have the former one with it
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

// TestNewcomersTakeOverWhatWasWrittenAMomentBefore writes while a node is alone.
func TestNewcomersTakeOverWhatWasWrittenAMomentBefore(t *testing.T) {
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
		time.Sleep(time.Minute) // bubble: that of the test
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

// troubled is a host of an overlay that falls apart and is started again.
type troubled struct {
	*tapestry.Node
	host  host.Host
	at    int // in the network
	disk  datastore.Batching
	count int64 // of what it has added
}

// TestValuesMergeThroughTrouble changes a value from hosts that are started again, in a network
// that falls apart. Whoever gets a token along with a message sees what its sender saw.
func TestValuesMergeThroughTrouble(t *testing.T) {
	t.Parallel()
	for seed := range sizetest.Of[uint64](1, 2, 1000) {
		synctest.Test(t, func(t *testing.T) {
			const hosts = 8
			rng := rand.New(rand.NewPCG(seed, 0))
			net := p2ptest.NewNet(t, p2ptest.Config{Seed: seed, Latency: func(int, int) time.Duration { return 20 * time.Millisecond }})
			var all []*troubled
			start := func(h *troubled, seeds ...peer.AddrInfo) {
				var err error
				if h.Node, err = tapestry.New(h.host, tapestry.WithDatastore(h.disk)); err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { h.Node.Close() })
				h.HandleMerge("stats", aggregate.Merger[aggregate.Tally]{})
				for h.Join(t.Context(), seeds...) != nil { // it may be cut off
					if t.Context().Err() != nil {
						return
					}
				}
			}
			for i := range hosts {
				h := &troubled{host: net.Host(), at: i, disk: dssync.MutexWrap(datastore.NewMapDatastore())}
				all = append(all, h)
				start(h, *host.InfoFromHost(all[0].host))
			}
			time.Sleep(10 * time.Second) // bubble: that of the test
			seen, token := aggregate.Tally{}, []byte(nil)
			acknowledged := aggregate.Tally{}
			side, started := make([]bool, hosts), hosts
			cut := func(do func(from, to int)) {
				for i, a := range all {
					for j, b := range all {
						if side[i] != side[j] {
							do(a.at, b.at)
						}
					}
				}
			}
			for range 12 {
				switch rng.IntN(4) {
				case 0:
					cut(net.Heal)
					for i := range side {
						side[i] = rng.IntN(2) == 0
					}
					cut(net.Cut)
				case 1:
					cut(net.Heal)
					clear(side)
				case 2:
					i := rng.IntN(hosts)
					h := all[i]
					if side[i] {
						break
					}
					net.Crash(h.at)
					h.Node.Close()
					h.host.Close()
					time.Sleep(time.Duration(rng.Int64N(20e9))) // bubble: that of the test
					cut(net.Heal)
					clear(side)
					h.host, h.at = net.Again(i), started
					started++
					start(h, *host.InfoFromHost(all[(i+1)%hosts].host))
				}
				for range 3 {
					h := all[rng.IntN(hosts)]
					h.count++
					name := h.ID().Short()
					delta, err := aggregate.Answer(aggregate.Tally{name: h.count})
					if err != nil {
						t.Fatal(err)
					}
					ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
					m, err := h.MergeValue(ctx, "visits", "stats", delta, tapestry.After(token))
					cancel()
					if err != nil {
						continue // it is cut off from most roots, or from what the token stands for
					}
					value, err := aggregate.Read[aggregate.Tally](m.Value)
					if err != nil {
						t.Fatal(err)
					}
					for who, count := range seen {
						if value[who] < count {
							t.Errorf("seed %d: %s sees %d of %s after a message from one who had seen %d", seed, name, value[who], who, count)
						}
					}
					acknowledged[name] = h.count
					seen, token = value, m.Token
				}
				time.Sleep(time.Duration(rng.Int64N(20e9))) // bubble: that of the test
			}
			cut(net.Heal)
			time.Sleep(time.Minute) // bubble: that of the test
			for _, h := range all { // what has reached no root when it was added goes there now
				merge[aggregate.Tally](t, h.Node, "visits", nil)
			}
			time.Sleep(time.Minute) // bubble: that of the test
			first, _ := merge[aggregate.Tally](t, all[0].Node, "visits", nil)
			for _, h := range all {
				value, _ := merge[aggregate.Tally](t, h.Node, "visits", nil)
				if !maps.Equal(value, first) {
					t.Errorf("seed %d: %v and %v", seed, first, value)
				}
			}
			for who, count := range acknowledged {
				if first[who] < count {
					t.Errorf("seed %d: %d of %s in the end, %d were acknowledged", seed, first[who], who, count)
				}
			}
		})
	}
}
