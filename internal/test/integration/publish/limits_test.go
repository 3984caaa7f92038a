package publish_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// A node that has reached a limit refuses new pointers, tells the publisher which limit it is, and
// counts the refusal. It evicts nothing.
func TestLimitRefusalsAreReportedAndCounted(t *testing.T) {
	t.Parallel()
	for name, full := range map[string]struct {
		limits    tapestry.Limits
		wantLimit string
	}{
		"pointers":         {tapestry.Limits{Pointers: 4}, "pointers brought by one peer"},
		"bytes":            {tapestry.Limits{PointerBytes: 450}, "bytes of pointers at one node"},
		"bytes of one":     {tapestry.Limits{PointerBytes: 1500}, "pointers brought by one peer"},
		"pointers of one":  {tapestry.Limits{PointersPerNode: 2}, "pointers of one server"},
		"published at all": {tapestry.Limits{Published: 2}, "objects published here"},
	} {
		limits := full.limits
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				nodes, all := nodetest.Settled(t, 2, tapestry.WithLimits(limits)), nodetest.GUIDs(10)
				r, err := nodes[0].PublishObjects(t.Context(), app, slices.Values(all))
				if !errors.Is(err, tapestry.ErrLimit) || r.Placed < 1 || len(r.Failed) == 0 || r.Placed+len(r.Failed) != 10 {
					t.Fatalf("%d placed, %d failed: %v", r.Placed, len(r.Failed), err)
				}
				by := nodes[1].ID()
				if limits.Published > 0 {
					by = nodes[0].ID()
				}
				for _, f := range r.Failed {
					var limit *tapestry.LimitError
					if !errors.As(f.Err, &limit) || len(limit.Refusals) != 1 {
						t.Fatalf("%v", f.Err)
					}
					at := limit.Refusals[0]
					if at.By != by || at.Limit != full.wantLimit || at.RetryAfter != 0 { // no retry time is known
						t.Errorf("%v", f.Err)
					}
				}
				t.Log(r.Failed[0].Err)
				s := nodes[1].Status()
				t.Logf("%d placed; the other keeps %d of %d bytes and refused %d", r.Placed, s.Pointers, s.Store.Bytes, s.Store.Refused)
				if own := limits.Published > 0; (s.Store.Refused > 0) == own || s.Store.Servers != 1 || s.Store.Evicted != 0 {
					t.Errorf("%+v", s.Store)
				}
			})
		})
	}
}

// A batch that exceeds a limit fails with a LimitError, without waiting for a timeout.
func TestLimitFailsBatchQuickly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes, all := nodetest.Settled(t, 2, tapestry.WithLimits(tapestry.Limits{PointersPerNode: 100})), nodetest.GUIDs(400)
		began := time.Now()
		r, err := nodes[0].PublishObjects(t.Context(), app, slices.Values(all))
		var limit *tapestry.LimitError
		if !errors.As(err, &limit) || r.Placed < 1 || r.Placed+len(r.Failed) != len(all) {
			t.Fatalf("%d placed, %d failed: %v", r.Placed, len(r.Failed), err)
		}
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("%d placed of %d in %v", r.Placed, len(all), took)
		}
	})
}

// A node keeps at most ServersPerGUID servers of an object, and counts those that it refuses or
// evicts.
func TestLimitOfServersPerGUID(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes, g := nodetest.Settled(t, 5, tapestry.WithLimits(tapestry.Limits{ServersPerGUID: 2})), nodetest.GUIDs(1)[0]
		refused, evicted := uint64(0), uint64(0)
		for _, n := range nodes {
			if err := n.PublishObject(t.Context(), g, app); err != nil && !errors.Is(err, tapestry.ErrLimit) {
				t.Error(err)
			}
		}
		for _, n := range nodes {
			s := n.Status().Store
			refused, evicted = refused+s.Refused, evicted+s.Evicted
			if s.Servers > 3 { // the limit of two, plus the node itself
				t.Errorf("%d servers of one object", s.Servers)
			}
		}
		if refused+evicted == 0 {
			t.Error("five servers with a limit of two, but none was refused or evicted")
		}
		t.Logf("%d refused, %d evicted", refused, evicted)
	})
}

// A delegated provider that exceeds the per-server pointer limit gets ErrLimit quickly. The call
// aborts and does not send the remaining objects.
func TestLimitAbortsDelegatedPublish(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const limit, count = 1000, 12_000
		hosts := p2ptest.NewNet(t, p2ptest.Config{Seed: 1, Latency: func(int, int) time.Duration { return 10 * time.Millisecond }}).Hosts(3, tapestry.HostOptions(tapestry.DefaultMaxLinks))
		nodes := nodetest.Overlay(t, hosts, func(int) []tapestry.Option {
			return []tapestry.Option{tapestry.WithDatastore(nodetest.NewDisk()), tapestry.WithDelegations(), tapestry.WithLimits(tapestry.Limits{PointersPerNode: limit})}
		})
		guest, err := nodes[2].Delegate(p2ptest.Key(3, 1).GetPublic())
		if err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		err = guest.Publish(t.Context(), nodetest.NamedGUIDs("guest", count))
		missing, _ := guest.Missing()
		if took := time.Since(began); !errors.Is(err, tapestry.ErrLimit) || missing < count/2 || took > 5*time.Second {
			t.Errorf("%d missing after %v: %v", missing, took, err)
		}
	})
}

func TestLimitAbortsPublishObjects(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const limit, count = 1000, 12_000 // enough for two concurrent batches
		d := nodetest.NewDisk()
		_, first, _ := nodetest.WithDisk(t, 3, d, tapestry.WithLimits(tapestry.Limits{PointersPerNode: limit}))
		all, began := nodetest.GUIDs(count), time.Now()
		if r, err := first.PublishObjects(t.Context(), app, slices.Values(all[:limit])); err != nil || r.Placed != limit {
			t.Fatalf("%d placed: %v", r.Placed, err)
		}
		r, err := first.PublishObjects(t.Context(), app, slices.Values(all[limit:]))
		took := time.Since(began)
		t.Logf("%d placed, %d messages, %d bytes in %v: %v", r.Placed, r.Messages, r.Bytes, took, err)
		if !errors.Is(err, tapestry.ErrLimit) || !strings.Contains(err.Error(), "pointers of one server") {
			t.Errorf("%v", err)
		}
		if r.Placed+len(r.Failed)+r.More != count-limit || took > 10*time.Second || r.Bytes > 10_000_000 {
			t.Errorf("%d placed, %d failed and %d more, %d bytes, after %v", r.Placed, len(r.Failed), r.More, r.Bytes, took)
		}
		if s, kept := first.Status(), d.Records(t); s.Published != limit+r.Placed || len(kept) != s.Published {
			t.Errorf("%d are published, %d journaled", s.Published, len(kept))
		}
	})
}

// Nodes keep only one server per object. After that server crashes, its pointers must not block the
// pointers of a new server.
func TestLimitOfServersIgnoresDeadServers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		nodes := nodetest.Greeters(t, net.Hosts(8), tapestry.WithLimits(tapestry.Limits{ServersPerGUID: 1}))
		all := nodetest.GUIDs(20)
		publish := func(n *tapestry.Node) {
			for _, g := range all {
				if err := n.PublishObject(t.Context(), g, "greeter"); err != nil {
					t.Fatal(err)
				}
			}
		}
		publish(nodes[1])
		net.Crash(1)
		time.Sleep(45 * time.Second)
		publish(nodes[2])
		for i, n := range nodes {
			if s := n.Status().Store; s.Refused > 0 {
				t.Errorf("host %d has refused %d pointers", i, s.Refused)
			}
		}
		for i, g := range all {
			if d, err := nodes[3+i%5].RouteToObject(t.Context(), g, "greeter", nil); err != nil || d.Replica.ID != nodes[2].ID() {
				t.Errorf("object %d: %v answers, %v", i, d.Replica.ID, err)
			}
		}
	})
}
