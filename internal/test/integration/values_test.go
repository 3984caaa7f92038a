package integration_test

import (
	"errors"
	"fmt"
	"maps"
	"math"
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

// updateSet merges a change into a set.
func updateSet(t *testing.T, m *nodetest.Member, key string, change aggregate.Entries) error {
	delta, err := aggregate.Answer(change)
	check(t, err)
	return nodetest.ErrorOf(m.MergeValue(t.Context(), key, setApp, delta))
}

// readSet returns the names in a set, sorted.
func readSet(t *testing.T, m *nodetest.Member, key string) []string {
	t.Helper()
	v, err := m.MergeValue(t.Context(), key, setApp, nil)
	check(t, err)
	set, err := aggregate.Read[aggregate.Entries](v.Value)
	check(t, err)
	return slices.Sorted(maps.Keys(set.Values()))
}

// numValues is the number of values of each kind that writeValues writes.
const numValues = 12

func writeValues(t *testing.T, m *nodetest.Member) {
	t.Helper()
	for i := range numValues {
		key := fmt.Sprint("/test/", i)
		check(t, m.Routing().PutValue(t.Context(), key, []byte(key)))
		check(t, updateSet(t, m, key, aggregate.Put(key, "")))
	}
}

// checkValues checks that the node reads all that writeValues has written.
func checkValues(t *testing.T, m *nodetest.Member) {
	t.Helper()
	for i := range numValues {
		key := fmt.Sprint("/test/", i)
		if v, err := m.Routing().GetValue(t.Context(), key); err != nil || string(v) != key {
			t.Errorf("node %d: record %s is %q, %v", m.Index, key, v, err)
		}
		if got := readSet(t, m, key); !slices.Equal(got, []string{key}) {
			t.Errorf("node %d: set %s is %q", m.Index, key, got)
		}
	}
}

// All nodes are replaced without a pause, right after the writes.
func TestValuesSurviveRollingReplacement(t *testing.T) {
	for _, size := range []int{1, 2, 8} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			withCluster(t, size, func(t *testing.T, c *nodetest.Cluster) {
				writeValues(t, c.Live[0])
				for _, old := range c.Live {
					fresh := c.Add()
					check(t, old.Leave(t.Context()))
					c.Remove(old)
					checkValues(t, fresh)
				}
			})
		})
	}
}

func TestValuesSurviveConcurrentLeaves(t *testing.T) {
	withCluster(t, 10, func(t *testing.T, c *nodetest.Cluster) {
		writeValues(t, c.Live[0])
		var leaving sync.WaitGroup
		for _, m := range c.Live[:9] {
			leaving.Go(func() { _ = m.Shutdown(within(t, time.Minute)) }) // Neighbors may not respond.
		}
		leaving.Wait()
		checkValues(t, c.Live[9])
	})
}

func TestValuesAreReadableWhileOverlayGrows(t *testing.T) {
	withCluster(t, 2, func(t *testing.T, c *nodetest.Cluster) {
		writeValues(t, c.Live[0])
		for range 10 {
			checkValues(t, c.Add())
		}
	})
}

// All nodes are killed, and only one disk survives. Its node joins an overlay of new nodes.
func TestOneSurvivingCopyRestoresValues(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		survivor := c.Live[1]
		writeValues(t, c.Live[0])
		sleep(time.Second)
		for _, m := range c.Live {
			c.Kill(m)
		}
		for range 6 {
			c.Add()
		}
		sleep(time.Minute)
		survivor = c.Restart(survivor, survivor.Disk)
		sleep(2 * time.Second)
		c.Kill(survivor)
		sleep(time.Minute)
		checkValues(t, c.Live[0])
	})
}

func TestUpdateOfIsolatedNodeSpreadsAtRestart(t *testing.T) {
	withCluster(t, 6, func(t *testing.T, c *nodetest.Cluster) {
		isolated := c.Live[0]
		check(t, updateSet(t, c.Live[1], "set", aggregate.Put("before", "")))
		c.Partition(c.Live[0])
		sleep(2 * time.Minute)
		check(t, updateSet(t, isolated, "set", aggregate.Put("during", "")))
		c.Kill(isolated)
		c.Restart(isolated, isolated.Disk)
		sleep(2 * time.Second)
		for _, m := range c.Live {
			if got := readSet(t, m, "set"); !slices.Equal(got, []string{"before", "during"}) {
				t.Errorf("node %d reads %q", m.Index, got)
			}
		}
	})
}

// A node that cannot reach the holders of a value does not claim that there is none. In a healthy
// overlay it does, even right after its join.
func TestUnreachableValueIsUnknownNotAbsent(t *testing.T) {
	withCluster(t, 6, func(t *testing.T, c *nodetest.Cluster) {
		reader := c.Add()
		if _, err := reader.Routing().GetValue(t.Context(), "/test/key"); !errors.Is(err, routing.ErrNotFound) {
			t.Errorf("before the write: %v", err)
		}
		c.Partition(c.Live[:6]...)
		sleep(20 * time.Minute)
		check(t, c.Live[0].Routing().PutValue(t.Context(), "/test/key", []byte("value")))
		check(t, updateSet(t, c.Live[0], "set", aggregate.Put("name", "")))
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
	withCluster(t, 2, func(t *testing.T, c *nodetest.Cluster) {
		writer := c.Live[0]
		writeValues(t, writer)
		check(t, updateSet(t, writer, "set", aggregate.Put("removed", "")))
		sleep(time.Second)
		check(t, updateSet(t, c.Live[1], "set", aggregate.Remove("removed")))
		for range 2 {
			old := c.Live[1]
			c.Shutdown(old)
			sleep(25 * time.Hour)
			check(t, updateSet(t, c.Restart(old, old.Disk), "set", aggregate.Put("kept", "")))
		}
		check(t, updateSet(t, writer, "set", aggregate.Put("new", "")))
		for _, m := range c.Live {
			if got := readSet(t, m, "set"); !slices.Equal(got, []string{"kept", "new"}) {
				t.Errorf("node %d reads %q", m.Index, got)
			}
			if v, err := m.Routing().GetValue(t.Context(), "/test/0"); !errors.Is(err, routing.ErrNotFound) {
				t.Errorf("node %d reads the expired record as %q, %v", m.Index, v, err)
			}
		}
	})
}

// fillSet adds entries to a set until it is full, and returns their names.
func fillSet(t *testing.T, m *nodetest.Member, key string) (names []string) {
	t.Helper()
	for i := 0; ; i++ {
		name := fmt.Sprintf("%d-%03d", m.Index, i)
		err := updateSet(t, m, key, aggregate.Put(name, strings.Repeat("x", 500)))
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
			withCluster(t, 8, func(t *testing.T, c *nodetest.Cluster) {
				groups := slices.Collect(slices.Chunk(c.Live, len(c.Live)/sides))
				for _, group := range groups {
					c.Partition(group...)
				}
				sleep(2 * time.Minute)
				var want []string
				for _, group := range groups {
					want = append(want, fillSet(t, group[0], "set")...)
				}
				c.Net.HealPartitions()
				sleep(5 * time.Minute)
				if err := updateSet(t, c.Live[1], "set", aggregate.Put("more", "")); !errors.Is(err, tapestry.ErrLimit) {
					t.Errorf("adding to the merged set: %v", err)
				}
				check(t, updateSet(t, c.Live[1], "set", aggregate.Remove(want[0])))
				for _, m := range c.Live {
					if got := readSet(t, m, "set"); !slices.Equal(got, want[1:]) {
						t.Errorf("node %d reads %d entries, want %d", m.Index, len(got), len(want)-1)
					}
				}
			})
		})
	}
}

// The tombstone of a short entry is larger than the entry.
func TestRemovalFitsInFullSet(t *testing.T) {
	withCluster(t, 1, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Live[0]
		count := 0
		for updateSet(t, m, "set", aggregate.Put(fmt.Sprint(count), "")) == nil {
			count++
		}
		if got := readSet(t, m, "set"); len(got) != count || count < 200 {
			t.Fatalf("the set has %d of %d entries", len(got), count)
		}
		sleep(time.Second)
		for i := range count {
			check(t, updateSet(t, m, "set", aggregate.Remove(fmt.Sprint(i))))
		}
		check(t, updateSet(t, m, "set", aggregate.Put("again", "")))
		if got := readSet(t, m, "set"); !slices.Equal(got, []string{"again"}) {
			t.Errorf("after the removals: %q", got)
		}
	})
}

// A node acknowledges writes while it is cut off, and is told to stop when the network returns.
func TestShutdownWaitsToHandValuesOver(t *testing.T) {
	for _, heals := range []bool{true, false} {
		t.Run(fmt.Sprint("heals: ", heals), func(t *testing.T) {
			withCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
				isolated := c.Live[0]
				c.Partition(c.Live[0])
				sleep(10 * time.Second)
				writeValues(t, isolated)
				if heals {
					c.Net.HealPartitions()
				}
				if err := isolated.Shutdown(within(t, time.Minute)); (err == nil) != heals {
					t.Fatalf("Shutdown: %v", err)
				}
				if heals {
					checkValues(t, c.Live[1])
				}
			})
		})
	}
}

// Read repair copies a value between roots whose copies expire at slightly different times.
func TestReadsDoNotKeepValueAlive(t *testing.T) {
	withCluster(t, 5, func(t *testing.T, c *nodetest.Cluster) {
		check(t, c.Live[0].Routing().PutValue(t.Context(), "/test/key", []byte("value")))
		expires := time.Now().Add(48 * time.Hour)
		stopped := c.Live
		for _, m := range stopped {
			c.Kill(m)
		}
		sleep(time.Until(expires) - time.Minute)
		for _, m := range stopped {
			c.Restart(m, m.Disk)
		}
		sleep(time.Until(expires) - 10*time.Second)
		var readers sync.WaitGroup
		for i, m := range c.Live {
			readers.Go(func() {
				for want := "value"; time.Since(expires) < 5*time.Second; {
					got, err := m.Routing().GetValue(t.Context(), "/test/key")
					isRight := string(got) == want && (err == nil || errors.Is(err, routing.ErrNotFound))
					if !isRight && (time.Until(expires) > 5*time.Second || time.Since(expires) > 2*time.Second) {
						t.Errorf("%v after its expiry, the value is %q: %v", time.Since(expires), got, err)
						return
					}
					sleep(time.Duration(10+3*i) * time.Millisecond)
					if time.Now().After(expires) {
						want = ""
					}
				}
			})
		}
		readers.Wait()
	})
}

// Ages are rounded up, so a copy that is sent in a value's last second has expired on arrival.
func TestLastSecondOfValue(t *testing.T) {
	for name, test := range map[string]func(*testing.T, *nodetest.Cluster){
		"new roots reply": func(t *testing.T, c *nodetest.Cluster) {
			for range 6 {
				addToCounter(t, c.Add(), 0)
			}
		},
		"a holder shuts down": func(_ *testing.T, c *nodetest.Cluster) { c.Shutdown(c.Live[0]) },
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, 1, func(t *testing.T, c *nodetest.Cluster) {
				first := c.Live[0]
				addToCounter(t, first, 7)
				expires := time.Now().Add(48 * time.Hour)
				c.Kill(first)
				sleep(time.Until(expires) - time.Minute)
				c.Restart(first, first.Disk)
				sleep(time.Until(expires) - 950*time.Millisecond)
				c.Add()
				test(t, c)
			})
		})
	}
}

// validUntil is a validator that accepts a value until the time that the value names.
type validUntil struct{ nodetest.Greatest }

func (validUntil) Validate(_ string, value []byte) error {
	end, err := time.Parse(time.RFC3339Nano, string(value))
	if err == nil && time.Now().After(end) {
		return errors.New("the record has expired")
	}
	return err
}

// Some values expire between the sender's validation and the receiver's, as IPNS records may.
func TestShutdownWhileRecordsExpire(t *testing.T) {
	withCluster(t, 2, func(t *testing.T, c *nodetest.Cluster) {
		stop := time.Now().Add(time.Minute)
		for i := range 50 {
			end := stop.Add(time.Duration(i) * 2 * time.Millisecond)
			check(t, c.Live[0].Routing().PutValue(t.Context(), fmt.Sprint("/until/", i), []byte(end.Format(time.RFC3339Nano))))
		}
		sleep(time.Until(stop))
		c.Shutdown(c.Live[0])
	}, tapestry.WithNamespacedValidator("until", validUntil{}))
}

// The second writer's cached value has room, so the roots refuse its update.
func TestRefusedUpdatesAddNoWriters(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		a := c.Live[0]
		b := c.Live[1]
		large := strings.Repeat("x", 5000)
		size := 0
		for round := range 4 {
			check(t, updateSet(t, a, "set", aggregate.Remove("a")))
			check(t, updateSet(t, b, "set", aggregate.Remove("b")))
			check(t, updateSet(t, a, "set", aggregate.Put("a", large)))
			sleep(time.Second)
			if err := updateSet(t, b, "set", aggregate.Put("b", large)); !errors.Is(err, tapestry.ErrLimit) {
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

func addToCounter(t *testing.T, m *nodetest.Member, delta int64) int64 {
	t.Helper()
	total, err := m.Counter("counter").Add(t.Context(), delta)
	if err != nil {
		t.Errorf("node %d: %v", m.Index, err)
	}
	return total
}

// Nodes add concurrently, on both sides of a partition, and after restarts with and without their
// disks.
func TestCounterCountsEachAdditionOnce(t *testing.T) {
	withCluster(t, 6, func(t *testing.T, c *nodetest.Cluster) {
		var want int64
		addAll := func() {
			var calls sync.WaitGroup
			for _, m := range c.Live {
				for _, delta := range []int64{1, 100, -7} {
					want += delta
					calls.Go(func() { addToCounter(t, m, delta) })
				}
			}
			calls.Wait()
		}
		addAll()
		c.Partition(c.Live[:2]...)
		sleep(2 * time.Minute)
		addAll()
		c.Net.HealPartitions()
		sleep(2 * time.Minute)
		for i, m := range c.Live[:3] {
			c.Kill(m)
			c.Restart(m, [...]*nodetest.Disk{m.Disk, nodetest.NewDisk(), nil}[i])
			addAll()
		}
		sleep(time.Second)
		for _, m := range c.Live {
			if got := addToCounter(t, m, 0); got != want {
				t.Errorf("node %d reads %d, want %d", m.Index, got, want)
			}
		}
		if _, err := c.Live[0].Counter("counter").Add(t.Context(), math.MaxInt64); !errors.Is(err, tapestry.ErrLimit) {
			t.Errorf("overflow: %v", err)
		}
	})
}

// The token lists the writers of a value, so it would grow if a restart added one.
func TestRestartsAddNoWriters(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Live[2]
		size := 0
		for restarts := range 5 {
			check(t, updateSet(t, m, "set", aggregate.Put("name", "")))
			v, err := m.MergeValue(t.Context(), "set", setApp, nil)
			check(t, err)
			if restarts > 0 && len(v.Token) != size {
				t.Fatalf("restart %d: the token has grown from %d to %d bytes", restarts, size, len(v.Token))
			}
			size = len(v.Token)
			c.Kill(m)
			m = c.Restart(m, m.Disk)
		}
	})
}

// An addition that cannot be persisted is not acknowledged, and a full disk does not prevent reads.
func TestCounterOnFullDisks(t *testing.T) {
	withCluster(t, 4, func(t *testing.T, c *nodetest.Cluster) {
		writer := c.Live[0]
		counter := writer.Counter("counter")
		addToCounter(t, writer, 1)
		writer.Disk.Full.Store(true)
		if _, err := counter.Add(t.Context(), 10); !errors.Is(err, tapestry.ErrDatastore) || errors.Is(err, tapestry.ErrUnknown) {
			t.Errorf("with a full disk at the writer: %v", err)
		}
		diskless := c.AddDiskless()
		for _, m := range c.Live[:4] {
			m.Disk.Full.Store(true)
		}
		if got := addToCounter(t, writer, 0); got != 1 {
			t.Errorf("read %d with full disks, want 1", got)
		}
		if _, err := diskless.Counter("counter").Add(t.Context(), 100); !errors.Is(err, tapestry.ErrUnknown) {
			t.Errorf("with full disks at the roots: %v", err)
		}
		for _, m := range c.Live[:4] {
			m.Disk.Full.Store(false)
		}
		if got := addToCounter(t, writer, 1); got != 2 && got != 102 {
			t.Errorf("the total is %d after the disks have space again, want 2 or 102", got)
		}
	})
}
