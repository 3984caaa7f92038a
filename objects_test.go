package tapestry_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// PublishObjects and UnpublishObjects report each object to OnEach, and their progress to
// OnProgress. A second call adds to the objects that the first one published.
func TestBulkCallsReportEachObjectAndProgress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes, all := nodetest.Settled(t, 3), nodetest.GUIDs(120)
		seen := map[tapestry.GUID]int{}
		var steps []tapestry.Progress
		each := tapestry.OnEach(func(g tapestry.GUID, err error) {
			seen[g]++
			if err != nil {
				t.Errorf("%s: %v", g.Short(), err)
			}
		})
		progress := tapestry.OnProgress(10*time.Millisecond, func(p tapestry.Progress) { steps = append(steps, p) })
		p, err := nodes[0].PublishObjects(t.Context(), app, slices.Values(all[:100]), each, progress)
		if err != nil || p.Placed != 100 || len(p.Failed) != 0 || len(seen) != 100 {
			t.Fatalf("%+v, %d seen: %v", p, len(seen), err)
		}
		last := steps[len(steps)-1]
		if len(steps) < 2 || last.Done != 100 || last.Failed != 0 || last.Elapsed <= 0 || !slices.IsSortedFunc(steps, byDone) {
			t.Errorf("progress %+v", steps)
		}
		if p, err := nodes[0].PublishObjects(t.Context(), app, slices.Values(all[100:])); err != nil || p.Placed != 20 {
			t.Fatalf("%+v: %v", p, err)
		}
		clear(seen)
		u, err := nodes[0].UnpublishObjects(t.Context(), app, slices.Values(all[:60]), each)
		if err != nil || u.Withdrawn != 60 || len(u.Failed) != 0 || len(seen) != 60 {
			t.Fatalf("%+v, %d seen: %v", u, len(seen), err)
		}
		if left := len(maps.Collect(nodes[0].Published())); left != 60 {
			t.Errorf("%d are published", left)
		}
		for _, g := range all[60:] {
			if ids, err := nodetest.Replicas(t, nodes[2], g, tapestry.First()); err != nil || len(ids) != 1 || ids[0] != nodes[0].ID() {
				t.Fatalf("%s: %v, %v", g.Short(), ids, err)
			}
		}
		for _, g := range all[:60] {
			if _, err := nodetest.Replicas(t, nodes[1], g, tapestry.First()); !errors.Is(err, tapestry.ErrNotFound) {
				t.Fatalf("%s: %v", g.Short(), err)
			}
		}
	})
}

// UnpublishObjects sends one batch, regardless of how the objects were published. The server sends
// fewer messages than there are objects, and no lookup finds them once the call returns.
func TestUnpublishObjectsSendsOneBatch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes, all := nodetest.Settled(t, 8), nodetest.GUIDs(2000)
		for part := range slices.Chunk(all, 1000) {
			if p, err := nodes[0].PublishObjects(t.Context(), app, slices.Values(part)); err != nil || p.Placed != 1000 {
				t.Fatalf("%+v: %v", p, err)
			}
		}
		if err := nodes[0].PublishObject(t.Context(), all[700], app); err != nil {
			t.Fatal(err)
		}
		time.Sleep(3 * time.Second) // let the pointer copies off the publish paths arrive
		began := time.Now()
		u, err := nodes[0].UnpublishObjects(t.Context(), app, slices.Values(all[500:1500]))
		if err != nil || u.Withdrawn != 1000 {
			t.Fatalf("%+v: %v", u, err)
		}
		took := time.Since(began)
		for i := 0; i < len(all); i += sizetest.Of(9, 4, 1) {
			want := 1
			if 500 <= i && i < 1500 {
				want = 0
			}
			if ids, err := nodetest.Replicas(t, nodes[1+i%7], all[i], tapestry.First()); len(ids) != want || (want == 0 && !errors.Is(err, tapestry.ErrNotFound)) {
				t.Fatalf("object %d: %v, %v", i, ids, err)
			}
		}
		t.Logf("%+v, %v", u.Cost, took)
		if u.Messages == 0 || u.Messages > 300 || u.Bytes < 100_000 || u.Bytes > 1_000_000 || took > 2*time.Second {
			t.Error("want 1 to 300 messages and 100 kB to 1 MB, within 2 s")
		}
		if u, err = nodes[0].UnpublishObjects(t.Context(), app, slices.Values(all[:5])); err != nil || u.Messages < 5 || u.Messages > 5*30 || u.Bytes < 5*300 {
			t.Errorf("five objects, withdrawn individually: %+v, %v", u, err)
		}
	})
}

func byDone(a, b tapestry.Progress) int { return a.Done - b.Done }

// A report lists at most MaxFailures failures and counts the rest. The report of a canceled call
// includes the objects that were already published.
func TestBulkReportAfterCancelOrManyFailures(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes, all := nodetest.Settled(t, 2), nodetest.GUIDs(tapestry.MaxFailures+50)
		ctx, cancel := context.WithCancel(t.Context())
		half := func(yield func(tapestry.GUID) bool) {
			for i, g := range all[:40] {
				if i == 20 {
					time.Sleep(time.Second) // let the first 20 objects finish
					cancel()
				}
				if !yield(g) {
					return
				}
			}
		}
		p, err := nodes[0].PublishObjects(ctx, app, half)
		if !errors.Is(err, context.Canceled) || p.Placed < 10 || p.Placed+len(p.Failed) > 20 {
			t.Errorf("%+v: %v", p, err)
		}
		nodes[0].Close()
		u, err := nodes[0].UnpublishObjects(t.Context(), app, slices.Values(all))
		if !errors.Is(err, tapestry.ErrClosed) || u.Withdrawn != 0 || len(u.Failed) != tapestry.MaxFailures || u.More != 50 {
			t.Errorf("%d withdrawn, %d failed and %d more: %v", u.Withdrawn, len(u.Failed), u.More, err)
		}
	})
}

// Two batches stay published beyond the one-hour TTL of their records, even in an overlay of one
// node. The intact batch is renewed by its header. The other batch, from which one object was
// withdrawn, is renewed with its remaining objects.
func TestBatchIsRenewedBeforeItExpires(t *testing.T) {
	t.Parallel()
	for _, count := range []int{1, 4} {
		synctest.Test(t, func(t *testing.T) {
			nodes, all := nodetest.Settled(t, count), nodetest.GUIDs(80)
			for batch := range slices.Chunk(all, 40) {
				if p, err := nodes[0].PublishObjects(t.Context(), app, slices.Values(batch)); err != nil || p.Placed != 40 {
					t.Fatalf("%+v: %v", p, err)
				}
			}
			gone := all[40]
			if err := nodes[0].UnpublishObject(t.Context(), gone, app); err != nil {
				t.Fatal(err)
			}
			for range 4 {
				time.Sleep(20 * time.Minute)
				for i, g := range all {
					ids, err := nodetest.Replicas(t, nodes[i%count], g, tapestry.First())
					if (g == gone && !errors.Is(err, tapestry.ErrNotFound)) || (g != gone && (err != nil || len(ids) != 1)) {
						t.Fatalf("%d nodes, object %d: %v, %v", count, i, ids, err)
					}
				}
			}
		})
	}
}

func TestPublishObjectsReport(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Settled(t, 3)
		var guids []tapestry.GUID
		for i := range 200 {
			guids = append(guids, tapestry.GUIDFromBytes(fmt.Append(nil, i)))
		}
		report, err := nodes[0].PublishObjects(t.Context(), app, slices.Values(guids))
		if err != nil || report.Placed != len(guids) || len(report.Failed) != 0 {
			t.Fatalf("%d placed, %d failed, %v", report.Placed, len(report.Failed), err)
		}
		for g, a := range nodes[0].Published() {
			if i := slices.Index(guids, g); i < 0 || a != app {
				t.Errorf("%s for %s is published", g, a)
			} else {
				guids = slices.Delete(guids, i, i+1)
			}
		}
		if len(guids) != 0 {
			t.Errorf("%d objects are not published", len(guids))
		}
		nodes[1].Close()
		report, err = nodes[1].PublishObjects(t.Context(), app, slices.Values([]tapestry.GUID{{1}, {2}}))
		if !errors.Is(err, tapestry.ErrClosed) || report.Placed != 0 || len(report.Failed) != 2 || report.Failed[0].Reason == "" {
			t.Errorf("%+v, %v", report, err)
		}
	})
}

// Each step leaves the node exactly one object to publish as a batch.
func TestBulkWithOneObjectLeft(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Settled(t, 3)
		all := nodetest.GUIDs(1001)
		for _, list := range [][]tapestry.GUID{nil, all[:1000], all} {
			if p, err := nodes[0].PublishObjects(t.Context(), app, slices.Values(list)); err != nil || p.Placed != len(list) {
				t.Fatalf("%d objects: %+v, %v", len(list), p, err)
			}
		}
		for _, step := range []struct {
			found    tapestry.GUID
			withdraw []tapestry.GUID
		}{{all[1000], nil}, {all[0], all[1:]}} {
			if _, err := nodes[0].UnpublishObjects(t.Context(), app, slices.Values(step.withdraw)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(6 * time.Minute) // Sparse batches are merged.
			if ids, err := nodetest.Replicas(t, nodes[1], step.found); len(ids) != 1 {
				t.Fatalf("after withdrawing %d objects: %v, %v", len(step.withdraw), ids, err)
			}
		}
	})
}

// An object is withdrawn while the batch that publishes it is in flight. The batch succeeds, and
// does not publish the object again.
func TestUnpublishDuringBatchPublish(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes, many := nodetest.Settled(t, 3), nodetest.GUIDs(60)
		withdrawn := make(chan error)
		go func() {
			for !nodes[0].Status().Ready || nodes[0].Status().Published == 0 {
				time.Sleep(time.Millisecond)
			}
			withdrawn <- nodes[0].UnpublishObject(t.Context(), many[7], app)
		}()
		r, err := nodes[0].PublishObjects(t.Context(), app, slices.Values(many))
		if err != nil || r.Placed != len(many) {
			t.Errorf("%+v, %v", r, err)
		}
		if err := <-withdrawn; err != nil {
			t.Error(err)
		}
		if ids, err := nodetest.Replicas(t, nodes[1], many[7]); !errors.Is(err, tapestry.ErrNotFound) {
			t.Errorf("located %v, %v", ids, err)
		}
	})
}

// loopback starts an overlay of count nodes that use TCP on the loopback interface.
func loopback(b *testing.B, count int) []*tapestry.Node {
	b.Helper()
	var hosts []host.Host
	for range count {
		h, err := libp2p.New(libp2p.ListenAddrStrings("/ip4/127.0.0.1/tcp/0"), tapestry.HostOptions(tapestry.DefaultMaxLinks))
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { h.Close() })
		hosts = append(hosts, h)
	}
	return nodetest.Overlay(b, hosts, nil)
}

// BenchmarkPublishBatch measures how many objects per second one of eight nodes can publish and
// withdraw, in calls of 20,000 objects.
func BenchmarkPublishBatch(b *testing.B) {
	const objects = 20_000
	nodes := loopback(b, 8)
	next := uint64(0)
	var publishing, unpublishing time.Duration
	rounds := 0
	for ; b.Loop(); rounds++ {
		gs := make([]tapestry.GUID, objects)
		for i := range gs {
			next++
			binary.BigEndian.PutUint64(gs[i][:], next*0x9e3779b97f4a7c15)
		}
		began := time.Now()
		if _, err := nodes[0].PublishObjects(b.Context(), "bench", slices.Values(gs)); err != nil {
			b.Fatal(err)
		}
		published := time.Now()
		if _, err := nodes[0].UnpublishObjects(b.Context(), "bench", slices.Values(gs)); err != nil {
			b.Fatal(err)
		}
		publishing, unpublishing = publishing+published.Sub(began), unpublishing+time.Since(published)
	}
	b.ReportMetric(objects*float64(rounds)/publishing.Seconds(), "objects/s")
	b.ReportMetric(objects*float64(rounds)/unpublishing.Seconds(), "withdrawn/s")
}
