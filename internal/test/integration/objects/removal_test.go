package objects_test

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-datastore/failstore"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

func TestRemovalFreesMemory(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o, nodes := smallOverlay(t, 4, tapestry.WithTrustedMembers())
		const inRun, pointers = 2000, 40
		gs := nodetest.GUIDs(inRun + pointers)
		publishInGroups(t, nodes[0], gs, inRun)
		time.Sleep(5 * time.Second)
		before := nodes[1].Status().Store.Memory
		check(t, nodetest.ErrorOf(nodes[0].UnpublishObjects(t.Context(), app, slices.Values(gs))))
		checkServers(t, nodes, gs)
		time.Sleep(time.Minute)
		for _, n := range nodes {
			if s := n.Status(); s.Pointers > pointers || s.Store.WithdrawnMemory == 0 || s.Store.Memory > before/3 {
				t.Errorf("%d pointers and %+v, want only tombstones of the small batch", s.Pointers, s.Store)
			}
		}
		nodes[0] = o.Restart(nodes[0])
		time.Sleep(5 * time.Second)
		checkServers(t, nodes, gs)
	})
}

func TestRemovalOfExpiredRun(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, nodes := smallOverlay(t, 4, tapestry.WithTrustedMembers(), tapestry.WithProvideTTL(time.Minute))
		blocks := numberedBlocks(1000)
		check(t, nodes[0].Routing().ProvideMany(t.Context(), hashesOf(blocks)))
		time.Sleep(2 * time.Minute)
		for _, n := range nodes {
			if s := n.Status(); s.Published+s.Pointers+s.Store.WithdrawnMemory > 0 || hasProvider(t, n, blocks[0]) {
				t.Errorf("%d objects, %d pointers and %+v remain", s.Published, s.Pointers, s.Store)
			}
		}
	})
}

func TestRemovalReachesWatchWithinSecond(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, nodes := smallOverlay(t, 6, tapestry.WithTrustedMembers())
		gs := nodetest.GUIDs(1000)
		publishInGroups(t, nodes[0], gs, len(gs))
		for _, some := range [][]tapestry.GUID{gs[:2], gs[2:100], gs[100:]} {
			var began time.Time
			for replicas, err := range nodes[1].WatchObject(t.Context(), some[1], app) {
				check(t, err)
				if len(replicas) == 0 {
					break
				}
				time.Sleep(3 * time.Second)
				check(t, nodes[0].UnpublishObject(t.Context(), some[0], app)) // The roots rescan, and then pause.
				began = time.Now()
				check(t, nodetest.ErrorOf(nodes[0].UnpublishObjects(t.Context(), app, slices.Values(some[1:]))))
			}
			if took := time.Since(began); took > time.Second {
				t.Errorf("the withdrawal of %d objects shows after %v", len(some)-1, took)
			}
		}
	})
}

// No offer of the restarted server mentions the run, because it is empty.
func TestRemovalThatFailsIsCompletedAfterRestart(t *testing.T) {
	t.Parallel()
	for _, duringCall := range []bool{false, true} { // whether the disk stops before the call ends
		synctest.Test(t, func(t *testing.T) {
			o, nodes := smallOverlay(t, 4, tapestry.WithTrustedMembers())
			var crashed atomic.Bool
			disk := failstore.NewFailstore(nodetest.NewDisk(), func(string) error {
				if crashed.Load() {
					return errors.New("crashed")
				}
				return nil
			})
			server := o.Add("far", tapestry.WithDatastore(disk))
			gs := nodetest.GUIDs(1000)
			publishInGroups(t, server, gs, len(gs))
			time.Sleep(5 * time.Second)
			o.Partition(server)
			time.AfterFunc(200*time.Millisecond, func() { crashed.Store(duringCall) })
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if _, err := server.UnpublishObjects(ctx, app, slices.Values(gs)); err == nil {
				t.Fatal("the withdrawal succeeds without a network")
			}
			o.Kill(server)
			o.Heal()
			crashed.Store(false)
			o.Restart(server)
			time.Sleep(5 * time.Second)
			checkServers(t, nodes, gs)
		})
	}
}

func TestRemovalIsAsFastAsWithdrawingPointer(t *testing.T) {
	for name, opts := range map[string][]tapestry.Option{"open": nil, "trusted": {tapestry.WithTrustedMembers()}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				_, nodes := smallOverlay(t, 5, opts...)
				gs := nodetest.GUIDs(1020)
				publishInGroups(t, nodes[0], gs[:1010], 1000)
				time.Sleep(5 * time.Second)
				withdraw := func(gs []tapestry.GUID) time.Duration {
					began := time.Now()
					for _, g := range gs {
						check(t, nodes[0].UnpublishObject(t.Context(), g, app))
					}
					return time.Since(began)
				}
				inRun, single, unknown := withdraw(gs[:10]), withdraw(gs[1000:1010]), withdraw(gs[1010:])
				if max(inRun, unknown) > single*3/2 {
					t.Errorf("%v in a run, %v if not published, but %v for pointers", inRun, unknown, single)
				}
			})
		})
	}
}
