package tapestry_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-cid"
	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"
	"github.com/libp2p/go-libp2p/core/routing"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

func noError(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// The node never runs its queue before the crash, so only the calls themselves can have persisted.
func TestProviderQueueSurvivesACrash(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		h, disk, all := net.Host(), nodetest.NewDisk(), keys(t, 0, 1200)
		n := nodetest.Start(t, h, tapestry.WithDatastore(disk))
		noError(t, n.Routing().ProvideMany(t.Context(), all[:1100]), n.Close())

		n = nodetest.New(t, h, tapestry.WithDatastore(disk))
		r := n.Routing()
		noError(t, r.StartProviding(false, all[1150:]...))
		r.Clear()
		noError(t, r.StopProviding(all[:1090]...), r.StartProviding(false, all[1100:1150]...), r.StopProviding(all[1149]))
		disk = disk.Snapshot(t)
		noError(t, n.Close())

		n = nodetest.New(t, h, tapestry.WithDatastore(disk))
		if served := len(maps.Collect(n.Published())); served != 10 {
			t.Errorf("%d objects are served before the join, want 10", served)
		}
		noError(t, nodetest.JoinAndWait(t.Context(), n))
		pass(provideDelay)
		if served, found := n.Status().Published, countProvided(t, n, all[1090:1149]); served != 59 || found != 59 {
			t.Errorf("%d objects are served and %d found, want 59", served, found)
		}
	})
}

// A countingDisk counts its syncs.
type countingDisk struct {
	*nodetest.Disk
	syncs atomic.Int32
}

func (d *countingDisk) Sync(context.Context, datastore.Key) error {
	d.syncs.Add(1)
	return nil
}

func TestProviderQueueWritesKeysInBulk(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		disk, all := &countingDisk{Disk: nodetest.NewDisk()}, keys(t, 0, 10_001)
		r := nodetest.New(t, net.Host(), tapestry.WithDatastore(disk)).Routing()
		synctest.Wait()
		before, values := disk.syncs.Load(), disk.Len(t)
		noError(t, r.StartProviding(false, all...), r.StartProviding(false, all...))
		if syncs := disk.syncs.Load() - before; syncs != 2 {
			t.Errorf("%d syncs, want 2", syncs)
		}
		if r.Clear(); disk.Len(t) != values {
			t.Errorf("an empty queue has %d values in the datastore", disk.Len(t)-values)
		}
	})
}

func TestKilledNodeWritesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o, disk := tapestrytest.NewOverlay(), nodetest.NewDisk()
		defer o.Close()
		o.Add("")
		n := o.Add("", tapestry.WithDatastore(disk))
		o.Partition(n)
		disk.Full.Store(true) // Close would retry the write.
		if err := n.Routing().StartProviding(false, keys(t, 0, 1)...); !errors.Is(err, tapestry.ErrDatastore) {
			t.Fatal(err)
		}
		synctest.Wait()
		disk.Full.Store(false)
		before := contents(t, disk, "/")
		o.Kill(n)
		if after := contents(t, disk, "/"); !maps.Equal(before, after) {
			t.Errorf("before: %q; after: %q", before, after)
		}
	})
}

// contents returns the entries whose keys contain part.
func contents(t *testing.T, disk *nodetest.Disk, part string) map[string]string {
	all := map[string]string{}
	for e, err := range datastore.QueryIter(t.Context(), disk, query.Query{}) {
		noError(t, err)
		if strings.Contains(e.Key, part) {
			all[e.Key] = string(e.Value)
		}
	}
	return all
}

// runOnce starts a router with a new key, passes it to use, and stops it.
func runOnce(t *testing.T, net *p2ptest.Net, disk *nodetest.Disk, use func(*tapestry.Routing), opts ...tapestry.Option) tapestry.ID {
	t.Helper()
	h := net.Host()
	r := newRouting(t, h, append(opts, tapestry.WithDatastore(disk), tapestry.WithNamespacedValidator("v", nodetest.Greatest{}))...)
	use(r)
	noError(t, r.Close(), h.Close())
	return r.Node().ID()
}

func TestNewKeyKeepsValuesWithinBoundedSpace(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		disk, ctx := nodetest.NewDisk(), t.Context()
		var sizes []int
		for day := range 8 {
			runOnce(t, net, disk, func(r *tapestry.Routing) {
				for key, opts := range map[string][]routing.Option{"/v/shared": nil, "/v/own": {routing.Offline}} {
					if got, err := r.GetValue(ctx, key, opts...); day > 0 && string(got) != fmt.Sprint(day-1) {
						t.Errorf("day %d: %s is %q, %v", day, key, got, err)
					}
					noError(t, r.PutValue(ctx, key, fmt.Append(nil, day), opts...))
				}
				if total, err := r.Node().Counter("runs").Add(ctx, 1); total != int64(day+1) {
					t.Errorf("day %d: the total is %d, %v", day, total, err)
				}
				if served := r.Node().Status().Published; served != 0 {
					t.Errorf("day %d: %d objects of other keys are served", day, served)
				}
				noError(t, r.Provide(ctx, cidOf(t, "x"), true))
			})
			sizes = append(sizes, disk.Len(t))
			pass(24 * time.Hour)
		}
		if sizes[7] > sizes[3] {
			t.Errorf("values in the datastore: %v", sizes)
		}
	})
}

func TestNewKeyLeavesOthersTheirData(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		disk, ctx := nodetest.NewDisk(), t.Context()
		put := func(r *tapestry.Routing) { noError(t, r.PutValue(ctx, "/v/key", []byte("value"))) }
		voter := runOnce(t, net, disk, func(r *tapestry.Routing) {
			register, err := r.Node().Register(ctx, "job", r.Node().ID())
			noError(t, err)
			_, _, err = register.Update(ctx, func([]byte) ([]byte, error) { return []byte("x"), nil })
			noError(t, err)
		})
		owners := map[string]tapestry.ID{
			"a voter":            voter,
			"a permanent object": runOnce(t, net, disk, func(r *tapestry.Routing) { noError(t, r.StartProviding(false, keys(t, 0, 1)...)) }),
			"another overlay":    runOnce(t, net, disk, put, tapestry.WithSecret(strings.Repeat("secret of another overlay", 2))),
		}
		h := net.Host()
		for range 2 {
			r := newRouting(t, h, tapestry.WithDatastore(disk))
			owners["a lasting key"] = r.Node().ID()
			noError(t, r.Close())
		}
		noError(t, h.Close())
		live := newRouting(t, net.Host(), tapestry.WithDatastore(disk), tapestry.WithNamespacedValidator("v", nodetest.Greatest{}))
		put(live)
		pass(time.Minute)
		owners["a running node"] = live.Node().ID()
		before := disk.Snapshot(t)
		for i := range 4 {
			id := runOnce(t, net, disk, func(r *tapestry.Routing) {
				if got, err := r.GetValue(ctx, "/v/key", routing.Offline); i < 3 && err == nil {
					t.Errorf("a new key has the value %q of another node", got)
				}
				pass(time.Second)
			})
			if adopted := contents(t, disk, id.String()+"/registers"); len(adopted) > 0 {
				t.Errorf("a new key has adopted %q", adopted)
			}
			if i == 2 {
				noError(t, live.Close())
				pass(72 * time.Hour)
			}
			for name, id := range owners {
				after := contents(t, disk, id.String())
				for key := range contents(t, before, id.String()) {
					if _, ok := after[key]; !ok && (i < 3 || name != "a running node") {
						t.Errorf("start %d: %s has lost %s", i, name, key)
					}
				}
			}
		}
	})
}

func TestShortRunsDoNotFillTheDatastore(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		h, disk := net.Host(), nodetest.NewDisk()
		var sizes []int
		for run := range 10 {
			r := newRouting(t, h, tapestry.WithDatastore(disk), tapestry.WithNamespacedValidator("v", nodetest.Greatest{}))
			noError(t, r.ProvideMany(t.Context(), keys(t, 0, 400)), r.PutValue(t.Context(), fmt.Sprint("/v/", run), []byte("x")))
			pass(time.Second)
			noError(t, r.Close())
			sizes = append(sizes, disk.Len(t))
			pass(25 * time.Hour)
		}
		if slices.Max(sizes[6:]) > slices.Max(sizes[:6]) {
			t.Errorf("values in the datastore: %v", sizes)
		}
	})
}

// Each reader exits as soon as it has its result.
func TestCounterLastsWhileItIsRead(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		h, disk := net.Host(), nodetest.NewDisk()
		for i, step := range []struct{ hours, add, want int64 }{{0, 7, 7}, {47, 0, 7}, {47, 0, 7}, {47, 1, 8}, {49, 0, 0}} {
			pass(time.Duration(step.hours) * time.Hour)
			r := newRouting(t, h, tapestry.WithDatastore(disk))
			if total, err := r.Node().Counter("c").Add(t.Context(), step.add); total != step.want || err != nil {
				t.Errorf("step %d: %d, %v; want %d", i, total, err, step.want)
			}
			noError(t, r.Close())
		}
	})
}

func TestSearchThatTimesOutEndsWithItsContext(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		r := routingOverlay(t, net, 8)[0]
		name, _ := ipnsRecord(t, 1, 1)
		search := func(timeout time.Duration, want error) {
			for op, drain := range map[string]func(context.Context, cid.Cid){
				"FindProvidersAsync": func(ctx context.Context, c cid.Cid) { <-r.FindProvidersAsync(ctx, c, 1) },
				"SearchValue": func(ctx context.Context, _ cid.Cid) {
					found, err := r.SearchValue(ctx, name)
					noError(t, err)
					<-found
				},
			} {
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				if drain(ctx, cidOf(t, "absent")); ctx.Err() != want {
					t.Errorf("%s with %v: the context has %v, want %v", op, timeout, ctx.Err(), want)
				}
				cancel()
			}
		}
		pass(time.Minute)
		search(900*time.Millisecond, nil)
		for _, ms := range []time.Duration{20, 200, 1500} {
			net.Partition(0)
			search(ms*time.Millisecond, context.DeadlineExceeded)
			net.HealPartitions()
			pass(time.Minute)
		}
	})
}

// To a node, those of other processes look like nodes that have stopped a moment ago.
func TestNewKeySparesRecentKeys(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		disk := nodetest.NewDisk()
		put := func(r *tapestry.Routing) { noError(t, r.PutValue(t.Context(), "/v/key", []byte("value"))) }
		first := runOnce(t, net, disk, put)
		for later := 1; later <= 9; later++ {
			pass(time.Second)
			runOnce(t, net, disk, put)
			if kept := len(contents(t, disk, first.String()+"/values/")) > 0; kept != (later <= 8) {
				t.Errorf("after %d later keys, the first has its values: %v", later, kept)
			}
		}
	})
}
