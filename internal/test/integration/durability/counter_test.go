package durability_test

import (
	"errors"
	"math"
	"sync"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/aggregate"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

func (m *member) count(t *testing.T, delta int64) int64 {
	t.Helper()
	total, err := m.Counter("counter").Add(t.Context(), delta)
	if err != nil {
		t.Errorf("node %d: %v", m.index, err)
	}
	return total
}

// Nodes add concurrently, on both sides of a partition, and after restarts with and without their
// disks.
func TestCounterCountsEachAdditionOnce(t *testing.T) {
	withCluster(t, 6, func(t *testing.T, c *cluster) {
		var want int64
		addAll := func() {
			var calls sync.WaitGroup
			for _, m := range c.live {
				for _, delta := range []int64{1, 100, -7} {
					want += delta
					calls.Go(func() { m.count(t, delta) })
				}
			}
			calls.Wait()
		}
		addAll()
		heal := c.partition(c.live[:2], c.live[2:])
		sleep(2 * time.Minute)
		addAll()
		heal()
		sleep(2 * time.Minute)
		for i, m := range c.live[:3] {
			c.kill(m)
			c.restart(m, [...]*nodetest.Disk{m.disk, nodetest.NewDisk(), nil}[i])
			addAll()
		}
		sleep(time.Second)
		for _, m := range c.live {
			if got := m.count(t, 0); got != want {
				t.Errorf("node %d reads %d, want %d", m.index, got, want)
			}
		}
		if _, err := c.live[0].Counter("counter").Add(t.Context(), math.MaxInt64); !errors.Is(err, tapestry.ErrLimit) {
			t.Errorf("overflow: %v", err)
		}
	})
}

// The token lists the writers of a value, so it would grow if a restart added one.
func TestRestartsAddNoWriters(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, c *cluster) {
		m, size := c.live[2], 0
		for restarts := range 5 {
			check(t, m.update(t, "set", aggregate.Put("name", "")))
			v, err := m.MergeValue(t.Context(), "set", setApp, nil)
			check(t, err)
			if restarts > 0 && len(v.Token) != size {
				t.Fatalf("restart %d: the token has grown from %d to %d bytes", restarts, size, len(v.Token))
			}
			size = len(v.Token)
			c.kill(m)
			m = c.restart(m, m.disk)
		}
	})
}

// An addition that cannot be persisted is not acknowledged, and a full disk does not prevent reads.
func TestCounterOnFullDisks(t *testing.T) {
	withCluster(t, 4, func(t *testing.T, c *cluster) {
		writer, counter := c.live[0], c.live[0].Counter("counter")
		writer.count(t, 1)
		writer.disk.Full.Store(true)
		if _, err := counter.Add(t.Context(), 10); !errors.Is(err, tapestry.ErrDatastore) || errors.Is(err, tapestry.ErrUnknown) {
			t.Errorf("with a full disk at the writer: %v", err)
		}
		diskless := c.start(c.net.Host(), nil, c.seeds())
		for _, m := range c.live[:4] {
			m.disk.Full.Store(true)
		}
		if got := writer.count(t, 0); got != 1 {
			t.Errorf("read %d with full disks, want 1", got)
		}
		if _, err := diskless.Counter("counter").Add(t.Context(), 100); !errors.Is(err, tapestry.ErrUnknown) {
			t.Errorf("with full disks at the roots: %v", err)
		}
		for _, m := range c.live[:4] {
			m.disk.Full.Store(false)
		}
		if got := writer.count(t, 1); got != 2 && got != 102 {
			t.Errorf("the total is %d after the disks have space again, want 2 or 102", got)
		}
	})
}
