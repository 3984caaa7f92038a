package stack_test

import (
	"errors"
	"fmt"
	"iter"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/routing"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/internal/feature/stores"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// unchecked is a store that is never dialed.
var unchecked = stores.Spec{URL: "http://store.test", Check: stores.NoCheck, App: string(nodetest.App)}

// objects are in ascending order.
var objects = []idspace.ID{{1}, {2}, {3}, {4}, {5}, {6}}

// A daemon is the only node of an overlay.
type daemon struct {
	*stores.Service
	t       *testing.T
	cluster *nodetest.Cluster
	member  *nodetest.Member
}

// withStore runs test with a daemon that has the empty store "a".
func withStore(t *testing.T, test func(*testing.T, *daemon), opts ...tapestry.Option) {
	synctest.Test(t, func(t *testing.T) {
		d := &daemon{t: t, cluster: nodetest.NewCluster(t, opts...)}
		d.member = d.cluster.Add()
		d.Service = stack.Of(d.member.Node).Stores
		d.register("a", unchecked, nil)
		test(t, d)
	})
}

func (d *daemon) restart() {
	d.cluster.Kill(d.member)
	d.member = d.cluster.Restart(d.member, d.member.Disk)
	d.Service = stack.Of(d.member.Node).Stores
}

func (d *daemon) register(name string, spec stores.Spec, want error) {
	d.t.Helper()
	if _, err := d.Register(d.t.Context(), name, spec); !errors.Is(err, want) {
		d.t.Fatalf("registering %s: %v, want %v", name, err, want)
	}
}

// changes returns a function that checks the results of a call.
func (d *daemon) changes(want stores.Change) func(stores.Change, error) {
	return func(got stores.Change, err error) {
		d.t.Helper()
		if err != nil || got != want {
			d.t.Fatalf("%+v, %v; want %+v", got, err, want)
		}
	}
}

// fails is like changes, for a call that must fail.
func (d *daemon) fails(want error) func(stores.Change, error) {
	return func(_ stores.Change, err error) {
		d.t.Helper()
		if !errors.Is(err, want) {
			d.t.Fatalf("%v, want %v", err, want)
		}
	}
}

func (d *daemon) expectSet(name string, want ...idspace.ID) {
	d.t.Helper()
	if got, err := d.List(name, idspace.ID{}, 100); err != nil || !slices.Equal(got, want) {
		d.t.Fatalf("the store %s has %v, %v; want %v", name, got, err, want)
	}
}

func (d *daemon) expectPublished(want ...idspace.ID) {
	d.t.Helper()
	time.Sleep(5 * time.Second) // bubble: virtual time of the calling test
	got := slices.DeleteFunc(slices.Clone(objects), func(g idspace.ID) bool {
		servers, _ := nodetest.Replicas(d.t, d.member.Node, g)
		return len(servers) == 0
	})
	if !slices.Equal(got, want) {
		d.t.Fatalf("lookups find %v, want %v", got, want)
	}
}

// listOf yields guids, and then the error of atEnd, if there is one.
func listOf(guids []idspace.ID, atEnd func() error) iter.Seq2[idspace.ID, error] {
	return func(yield func(idspace.ID, error) bool) {
		for _, g := range guids {
			if !yield(g, nil) {
				return
			}
		}
		if atEnd == nil {
			return
		}
		if err := atEnd(); err != nil {
			yield(idspace.ID{}, err)
		}
	}
}

func TestStoreChangesAreCountedPublishedAndPersisted(t *testing.T) {
	withStore(t, func(t *testing.T, d *daemon) {
		ctx := t.Context()
		d.changes(stores.Change{Added: 2, Objects: 2})(d.Add(ctx, "a", []idspace.ID{{2}, {1}, {2}}))
		d.changes(stores.Change{Added: 2, Objects: 4})(d.Add(ctx, "a", objects[:4]))
		d.changes(stores.Change{Withdrawn: 1, Missing: 2, Objects: 3})(d.Withdraw(ctx, "a", objects[3:]))
		d.expectPublished(objects[:3]...)
		d.changes(stores.Change{Added: 3, Withdrawn: 2, Objects: 4})(d.Replace(ctx, "a", listOf(objects[2:], nil)))
		d.expectPublished(objects[2:]...)
		if page, err := d.List("a", objects[3], 2); err != nil || !slices.Equal(page, objects[3:5]) {
			t.Errorf("the page is %v, %v", page, err)
		}
		d.restart()
		if got, want := d.Statuses(), (stores.Status{Name: "a", Spec: unchecked, Healthy: true, Objects: 4}); !slices.Equal(got, []stores.Status{want}) {
			t.Errorf("after the restart: %+v, want %+v", got, want)
		}
		d.expectSet("a", objects[2:]...)
		d.expectPublished(objects[2:]...)
	})
}

func TestStoreDeletionSparesObjectsOfOtherStores(t *testing.T) {
	withStore(t, func(t *testing.T, d *daemon) {
		ctx := t.Context()
		d.register("b", unchecked, nil)
		d.changes(stores.Change{Added: 2, Objects: 2})(d.Add(ctx, "a", objects[:2]))
		d.changes(stores.Change{Added: 2, Objects: 2})(d.Add(ctx, "b", objects[1:3]))
		d.changes(stores.Change{Withdrawn: 2})(d.Delete(ctx, "a"))
		d.expectPublished(objects[1:3]...)
		d.restart()
		d.fails(stores.ErrNoStore)(d.Delete(ctx, "a"))
		d.fails(stores.ErrNoStore)(d.Add(ctx, "a", objects))
		d.fails(stores.ErrNoStore)(d.Replace(ctx, "a", listOf(objects, nil)))
		d.register("a", unchecked, nil)
		d.expectSet("a")
	})
}

func TestStoreReplacementYieldsToLaterCalls(t *testing.T) {
	withStore(t, func(t *testing.T, d *daemon) {
		ctx, errList := t.Context(), errors.New("truncated list")
		d.fails(errList)(d.Replace(ctx, "a", listOf(objects, func() error { return errList })))
		d.expectSet("a")
		d.changes(stores.Change{Added: 1, Objects: 2})(d.Replace(ctx, "a", listOf(objects[:2], func() error {
			return errors.Join(nodetest.ErrorOf(d.Withdraw(ctx, "a", objects[:1])), nodetest.ErrorOf(d.Add(ctx, "a", objects[2:3])))
		})))
		d.expectSet("a", objects[1:3]...)
		d.fails(stores.ErrConflict)(d.Replace(ctx, "a", listOf(objects, func() error {
			return nodetest.ErrorOf(d.Replace(ctx, "a", listOf(objects[5:], nil)))
		})))
		d.expectSet("a", objects[5])
	})
}

func TestStoresShareTheLimitOnObjects(t *testing.T) {
	withStore(t, func(t *testing.T, d *daemon) {
		ctx := t.Context()
		d.register("b", unchecked, nil)
		d.fails(stores.ErrFull)(d.Replace(ctx, "a", listOf(objects, func() error { return errors.New("read beyond the limit") })))
		d.changes(stores.Change{Added: 4, Objects: 4})(d.Replace(ctx, "a", listOf(slices.Repeat(objects[:4], 3), nil)))
		d.fails(stores.ErrFull)(d.Add(ctx, "b", objects[:1]))
		d.changes(stores.Change{Withdrawn: 1, Objects: 3})(d.Withdraw(ctx, "a", objects[:1]))
		d.changes(stores.Change{Added: 1, Objects: 1})(d.Add(ctx, "b", objects[1:2]))
		d.changes(stores.Change{Added: 1, Withdrawn: 1, Objects: 1})(d.Replace(ctx, "b", listOf(objects[2:3], nil)))
	}, tapestry.WithLimits(tapestry.Limits{Published: 4}))
}

func TestNumberOfStoresIsLimited(t *testing.T) {
	withStore(t, func(t *testing.T, d *daemon) {
		specs := map[string]stores.Spec{}
		for i := range wire.MaxStores - 1 {
			specs[fmt.Sprint(i)] = unchecked
		}
		if err := d.Configure(t.Context(), specs); err != nil {
			t.Fatal(err)
		}
		d.register("b", unchecked, stores.ErrFull)
		moved := unchecked
		moved.URL += "/moved"
		d.register("a", moved, nil)
		specs["b"] = unchecked
		if err := d.Configure(t.Context(), specs); !errors.Is(err, stores.ErrFull) || len(d.Statuses()) != wire.MaxStores {
			t.Errorf("%d stores, %v", len(d.Statuses()), err)
		}
	})
}

func TestConfiguredStoreFollowsOnlyTheConfigFile(t *testing.T) {
	withStore(t, func(t *testing.T, d *daemon) {
		configure := func(specs map[string]stores.Spec) {
			if err := d.Configure(t.Context(), specs); err != nil {
				t.Fatal(err)
			}
		}
		other := unchecked
		other.App = "other"
		d.register("a", other, stores.ErrConflict)
		configure(map[string]stores.Spec{"c": unchecked})
		d.changes(stores.Change{Added: 2, Objects: 2})(d.Add(t.Context(), "c", objects[:2]))
		d.register("c", unchecked, nil)
		d.register("c", other, stores.ErrConflict)
		d.fails(stores.ErrConflict)(d.Delete(t.Context(), "c"))
		configure(nil)
		d.expectPublished()
		d.restart()
		if _, err := d.Status("c"); !errors.Is(err, stores.ErrNoStore) {
			t.Errorf("without the config file: %v", err)
		}
		configure(map[string]stores.Spec{"c": unchecked})
		d.expectPublished(objects[:2]...)
		configure(map[string]stores.Spec{"c": other})
		d.expectSet("c", objects[:2]...)
		d.expectPublished()
	})
}

func TestStoreChangesNeedARunningNodeWithADisk(t *testing.T) {
	withStore(t, func(t *testing.T, d *daemon) {
		d.member.Disk.Full.Store(true)
		d.register("b", unchecked, overlay.ErrDatastore)
		d.fails(nodetest.ErrDiskFull)(d.Add(t.Context(), "a", objects))
		d.fails(nodetest.ErrDiskFull)(d.Delete(t.Context(), "a"))
		d.member.Disk.Full.Store(false)
		d.expectSet("a")
		d.expectPublished()
		d.cluster.Remove(d.member)
		d.fails(overlay.ErrClosed)(d.Add(t.Context(), "a", objects))
		d.Service = stack.Of(d.cluster.AddDiskless().Node).Stores
		d.register("a", unchecked, routing.ErrNotSupported)
	})
}
