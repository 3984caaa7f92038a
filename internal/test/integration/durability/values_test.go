package durability_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/routing"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/aggregate"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// update merges a change into a set.
func (m *member) update(t *testing.T, key string, change aggregate.Entries) error {
	delta, err := aggregate.Answer(change)
	check(t, err)
	return nodetest.ErrorOf(m.MergeValue(t.Context(), key, setApp, delta))
}

// names returns the names in a set, sorted.
func (m *member) names(t *testing.T, key string) []string {
	t.Helper()
	v, err := m.MergeValue(t.Context(), key, setApp, nil)
	check(t, err)
	set, err := aggregate.Read[aggregate.Entries](v.Value)
	check(t, err)
	return slices.Sorted(maps.Keys(set.Values()))
}

// numValues is the number of values of each kind that writeValues writes.
const numValues = 12

func (m *member) writeValues(t *testing.T) {
	t.Helper()
	for i := range numValues {
		key := fmt.Sprint("/test/", i)
		check(t, m.Routing().PutValue(t.Context(), key, []byte(key)))
		check(t, m.update(t, key, aggregate.Put(key, "")))
	}
}

// checkValues checks that the node reads all that writeValues has written.
func (m *member) checkValues(t *testing.T) {
	t.Helper()
	for i := range numValues {
		key := fmt.Sprint("/test/", i)
		if v, err := m.Routing().GetValue(t.Context(), key); err != nil || string(v) != key {
			t.Errorf("node %d: record %s is %q, %v", m.index, key, v, err)
		}
		if got := m.names(t, key); !slices.Equal(got, []string{key}) {
			t.Errorf("node %d: set %s is %q", m.index, key, got)
		}
	}
}

// All nodes are replaced without a pause, right after the writes.
func TestValuesSurviveRollingReplacement(t *testing.T) {
	for _, size := range []int{1, 2, 8} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			withCluster(t, size, func(t *testing.T, c *cluster) {
				c.live[0].writeValues(t)
				for _, old := range c.live {
					fresh := c.add()
					check(t, old.Leave(t.Context()))
					c.remove(old)
					fresh.checkValues(t)
				}
			})
		})
	}
}

func TestValuesSurviveConcurrentLeaves(t *testing.T) {
	withCluster(t, 10, func(t *testing.T, c *cluster) {
		c.live[0].writeValues(t)
		var leaving sync.WaitGroup
		for _, m := range c.live[:9] {
			leaving.Go(func() { _ = m.Shutdown(within(t, time.Minute)) }) // Neighbors may not respond.
		}
		leaving.Wait()
		c.live[9].checkValues(t)
	})
}

func TestValuesAreReadableWhileOverlayGrows(t *testing.T) {
	withCluster(t, 2, func(t *testing.T, c *cluster) {
		c.live[0].writeValues(t)
		for range 10 {
			c.add().checkValues(t)
		}
	})
}

// All nodes are killed, and only one disk survives. Its node joins an overlay of new nodes.
func TestOneSurvivingCopyRestoresValues(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, c *cluster) {
		survivor := c.live[1]
		c.live[0].writeValues(t)
		sleep(time.Second)
		for _, m := range c.live {
			c.kill(m)
		}
		for range 6 {
			c.add()
		}
		sleep(time.Minute)
		survivor = c.restart(survivor, survivor.disk)
		sleep(2 * time.Second)
		c.kill(survivor)
		sleep(time.Minute)
		c.live[0].checkValues(t)
	})
}

func TestUpdateOfIsolatedNodeSpreadsAtRestart(t *testing.T) {
	withCluster(t, 6, func(t *testing.T, c *cluster) {
		isolated := c.live[0]
		check(t, c.live[1].update(t, "set", aggregate.Put("before", "")))
		c.partition(c.live[:1], c.live[1:])
		sleep(2 * time.Minute)
		check(t, isolated.update(t, "set", aggregate.Put("during", "")))
		c.kill(isolated)
		c.restart(isolated, isolated.disk)
		sleep(2 * time.Second)
		for _, m := range c.live {
			if got := m.names(t, "set"); !slices.Equal(got, []string{"before", "during"}) {
				t.Errorf("node %d reads %q", m.index, got)
			}
		}
	})
}

// A node that cannot reach the holders of a value does not claim that there is none. In a healthy
// overlay it does, even right after its join.
func TestUnreachableValueIsUnknownNotAbsent(t *testing.T) {
	withCluster(t, 6, func(t *testing.T, c *cluster) {
		reader := c.add()
		if _, err := reader.Routing().GetValue(t.Context(), "/test/key"); !errors.Is(err, routing.ErrNotFound) {
			t.Errorf("before the write: %v", err)
		}
		c.partition(c.live[:6], c.live[6:])
		sleep(20 * time.Minute)
		check(t, c.live[0].Routing().PutValue(t.Context(), "/test/key", []byte("value")))
		check(t, c.live[0].update(t, "set", aggregate.Put("name", "")))
		if _, err := reader.Routing().GetValue(t.Context(), "/test/key"); !errors.Is(err, tapestry.ErrUnknown) {
			t.Errorf("record: %v", err)
		}
		if _, err := reader.MergeValue(t.Context(), "set", setApp, nil); !errors.Is(err, tapestry.ErrUnknown) {
			t.Errorf("merged value: %v", err)
		}
	})
}

// The first writer of an entry writes again after the entry's tombstone has expired, and another
// value has expired in spite of being handed from node to node.
func TestRemovedAndExpiredValuesStayGone(t *testing.T) {
	withCluster(t, 2, func(t *testing.T, c *cluster) {
		writer := c.live[0]
		writer.writeValues(t)
		check(t, writer.update(t, "set", aggregate.Put("removed", "")))
		sleep(time.Second)
		check(t, c.live[1].update(t, "set", aggregate.Remove("removed")))
		for range 2 {
			old := c.live[1]
			c.shutdown(old)
			sleep(25 * time.Hour)
			check(t, c.restart(old, old.disk).update(t, "set", aggregate.Put("kept", "")))
		}
		check(t, writer.update(t, "set", aggregate.Put("new", "")))
		for _, m := range c.live {
			if got := m.names(t, "set"); !slices.Equal(got, []string{"kept", "new"}) {
				t.Errorf("node %d reads %q", m.index, got)
			}
			if v, err := m.Routing().GetValue(t.Context(), "/test/0"); !errors.Is(err, routing.ErrNotFound) {
				t.Errorf("node %d reads the expired record as %q, %v", m.index, v, err)
			}
		}
	})
}

// fill adds entries to a set until it is full, and returns their names.
func (m *member) fill(t *testing.T, key string) (names []string) {
	t.Helper()
	for i := 0; ; i++ {
		name := fmt.Sprintf("%d-%03d", m.index, i)
		err := m.update(t, key, aggregate.Put(name, strings.Repeat("x", 500)))
		if errors.Is(err, tapestry.ErrLimit) && !errors.Is(err, tapestry.ErrUnknown) && i > 0 {
			return names
		}
		check(t, err)
		names = append(names, name)
	}
}

// Each side of a partition fills a set. With eight sides, the result does not fit in one message.
func TestFullValuesMergeAfterPartition(t *testing.T) {
	for _, sides := range []int{2, 8} {
		t.Run(fmt.Sprint(sides), func(t *testing.T) {
			withCluster(t, 8, func(t *testing.T, c *cluster) {
				groups := slices.Collect(slices.Chunk(c.live, len(c.live)/sides))
				heal := c.partition(groups...)
				sleep(2 * time.Minute)
				var want []string
				for _, group := range groups {
					want = append(want, group[0].fill(t, "set")...)
				}
				heal()
				sleep(5 * time.Minute)
				if err := c.live[1].update(t, "set", aggregate.Put("more", "")); !errors.Is(err, tapestry.ErrLimit) {
					t.Errorf("adding to the merged set: %v", err)
				}
				check(t, c.live[1].update(t, "set", aggregate.Remove(want[0])))
				for _, m := range c.live {
					if got := m.names(t, "set"); !slices.Equal(got, want[1:]) {
						t.Errorf("node %d reads %d entries, want %d", m.index, len(got), len(want)-1)
					}
				}
			})
		})
	}
}

// The tombstone of a short entry is larger than the entry.
func TestRemovalFitsInFullSet(t *testing.T) {
	withCluster(t, 1, func(t *testing.T, c *cluster) {
		m, count := c.live[0], 0
		for m.update(t, "set", aggregate.Put(fmt.Sprint(count), "")) == nil {
			count++
		}
		if got := m.names(t, "set"); len(got) != count || count < 200 {
			t.Fatalf("the set has %d of %d entries", len(got), count)
		}
		sleep(time.Second)
		for i := range count {
			check(t, m.update(t, "set", aggregate.Remove(fmt.Sprint(i))))
		}
		check(t, m.update(t, "set", aggregate.Put("again", "")))
		if got := m.names(t, "set"); !slices.Equal(got, []string{"again"}) {
			t.Errorf("after the removals: %q", got)
		}
	})
}

// A node acknowledges writes while it is cut off, and is told to stop when the network returns.
func TestShutdownWaitsToHandValuesOver(t *testing.T) {
	for _, heals := range []bool{true, false} {
		t.Run(fmt.Sprint("heals: ", heals), func(t *testing.T) {
			withCluster(t, 3, func(t *testing.T, c *cluster) {
				isolated := c.live[0]
				heal := c.partition(c.live[:1], c.live[1:])
				sleep(10 * time.Second)
				isolated.writeValues(t)
				if heals {
					heal()
				}
				if err := isolated.Shutdown(within(t, time.Minute)); (err == nil) != heals {
					t.Fatalf("Shutdown: %v", err)
				}
				if heals {
					c.live[1].checkValues(t)
				}
			})
		})
	}
}

// Read repair copies a value between roots whose copies expire at slightly different times.
func TestReadsDoNotKeepValueAlive(t *testing.T) {
	withCluster(t, 5, func(t *testing.T, c *cluster) {
		c.live[0].count(t, 7)
		expires, stopped := time.Now().Add(48*time.Hour), c.live
		for _, m := range stopped {
			c.kill(m)
		}
		sleep(time.Until(expires) - time.Minute)
		for _, m := range stopped {
			c.restart(m, m.disk)
		}
		sleep(time.Until(expires) - 10*time.Second)
		var readers sync.WaitGroup
		for i, m := range c.live {
			readers.Go(func() {
				for want := int64(7); time.Since(expires) < 5*time.Second; {
					if got := m.count(t, 0); got != want && (time.Until(expires) > 5*time.Second || time.Since(expires) > 2*time.Second) {
						t.Errorf("%v after its expiry, the counter is %d", time.Since(expires), got)
						return
					}
					sleep(time.Duration(10+3*i) * time.Millisecond)
					if time.Now().After(expires) {
						want = 0
					}
				}
			})
		}
		readers.Wait()
	})
}

// The second writer's cached value has room, so the roots refuse its update.
func TestRefusedUpdatesAddNoWriters(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, c *cluster) {
		a, b, large, size := c.live[0], c.live[1], strings.Repeat("x", 5000), 0
		for round := range 4 {
			check(t, a.update(t, "set", aggregate.Remove("a")))
			check(t, b.update(t, "set", aggregate.Remove("b")))
			check(t, a.update(t, "set", aggregate.Put("a", large)))
			sleep(time.Second)
			if err := b.update(t, "set", aggregate.Put("b", large)); !errors.Is(err, tapestry.ErrLimit) {
				t.Fatalf("the update that does not fit: %v", err)
			}
			v, err := a.MergeValue(t.Context(), "set", setApp, nil)
			check(t, err)
			if round > 0 && len(v.Token) != size {
				t.Fatalf("the token has grown from %d to %d bytes", size, len(v.Token))
			}
			size = len(v.Token)
		}
	})
}
