package integration_test

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// A lookup normally ends soon after the first replies. If the caller excludes every server in those
// replies, the lookup must continue and find the other servers.
func TestLocateFindsFarServerIfNearIsExcluded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Greeters(t, p2ptest.NewNet(t, p2ptest.Config{
			Seed: 1, Latency: func(int, int) time.Duration { return 100 * time.Millisecond },
		}).Hosts(sizetest.Of(12, 24, 24)))
		near, far := nodes[1], nodes[2]
		for i := range 20 {
			g := tapestry.GUIDFromBytes(fmt.Append(nil, i))
			for _, n := range []*tapestry.Node{near, far} {
				check(t, n.PublishObject(t.Context(), g, "greeter"))
			}
			for r, err := range near.LocateObject(t.Context(), g, "greeter", tapestry.Without(near.ID())) {
				if err != nil || r.ID != far.ID() {
					t.Errorf("%v, %v", r.ID, err)
				}
			}
		}
	})
}

// If the nearest server has no handler, the message fails over to a far server. Only the roots know
// that server, and their replies arrive later.
func TestRouteToObjectFailsOverToFarServer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Greeters(t, p2ptest.NewNet(t, p2ptest.Config{
			Seed: 1, Latency: func(int, int) time.Duration { return 100 * time.Millisecond },
		}).Hosts(24))
		refusing, serving := nodes[:12], nodes[12:]
		for _, n := range refusing {
			n.Handle("greeter", nil)
		}
		for i := range 20 {
			g := tapestry.GUIDFromBytes(fmt.Append(nil, i))
			for _, n := range []*tapestry.Node{refusing[i%12], serving[i%12]} {
				check(t, n.PublishObject(t.Context(), g, "greeter"))
			}
			for _, from := range []*tapestry.Node{refusing[i%12], nodes[(i+3)%24], nodes[(i+9)%24]} {
				if _, err := from.RouteToObject(t.Context(), g, "greeter", nil); err != nil {
					t.Error(err)
				}
			}
		}
	})
}

// Two nodes serve an object, and one of them is disconnected from the overlay. Its lookups for
// other servers cannot reach the roots, so they must fail with ErrUnknown, not ErrNotFound.
func TestOpenStreamWithUnreachableRoots(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		nodes := nodetest.Greeters(t, net.Hosts(8))
		g := tapestry.GUIDFromBytes([]byte("object"))
		for _, n := range nodes[:2] {
			check(t, n.PublishObject(t.Context(), g, "greeter"))
		}
		net.Partition(0)
		_, _, err := nodes[0].OpenStream(t.Context(), g, "greeter")
		if !errors.Is(err, tapestry.ErrUnknown) || errors.Is(err, tapestry.ErrNotFound) {
			t.Errorf("open stream: %v", err)
		}
		for _, err := range nodes[0].LocateObject(t.Context(), g, "greeter", tapestry.Without(nodes[0].ID())) {
			if !errors.Is(err, tapestry.ErrUnknown) || errors.Is(err, tapestry.ErrNotFound) {
				t.Errorf("locate: %v", err)
			}
		}
	})
}

// The nodes on the path to the root know only the nearest server. A lookup must still find the far
// server when the nearest one is unusable, either because the caller excludes it or because its
// delegated provider is gone.
func TestLocateContinuesPastUnusableServers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{
			Seed: 1, Latency: func(int, int) time.Duration { return 50 * time.Millisecond },
		})
		nodes := nodetest.Greeters(t, net.Hosts(sizetest.Of(28, 28, 40)), tapestry.WithDatastore(dssync.MutexWrap(datastore.NewMapDatastore())), tapestry.WithDelegations(),
			tapestry.WithRoots(1, 1), tapestry.WithMaxLinks(16))
		near, far := nodes[1], nodes[2]
		var all []tapestry.GUID
		for i := range sizetest.Of(10, 20, 30) {
			all = append(all, tapestry.GUIDFromBytes(fmt.Append(nil, i)))
		}
		gone, err := near.Delegate(p2ptest.Key(5, 1).GetPublic())
		check(t, err)
		check(t, gone.Publish(t.Context(), all))
		for _, g := range all {
			check(t, far.PublishObject(t.Context(), g, tapestry.ProvidersApp))
		}
		for name, opts := range map[string][]tapestry.LocateOption{
			"gone":     {tapestry.All()},
			"left out": {tapestry.All(), tapestry.Without(near.ID())},
		} {
			missed := 0
			for _, g := range all {
				for r, err := range near.LocateObject(t.Context(), g, tapestry.ProvidersApp, opts...) {
					if err != nil || r.ID != far.ID() {
						missed++
					}
				}
			}
			if missed > 0 {
				t.Errorf("%s: the other server of %d objects was not found", name, missed)
			}
		}
	})
}

// OpenStream must not append to the caller's option slice, which concurrent calls may share.
func TestOpenStreamDoesNotModifyOptions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		opts := make([]tapestry.LocateOption, 2)
		opts[0] = tapestry.First()
		_, _, err := nodetest.Settled(t, 1)[0].OpenStream(t.Context(), tapestry.GUID{1}, "greeter", opts[:1]...)
		if !errors.Is(err, tapestry.ErrNotFound) || opts[1] != nil {
			t.Errorf("error %v, option added: %v", err, opts[1] != nil)
		}
	})
}

// A server that publishes for a delegated provider has just crashed. The roots still list the
// server, but it cannot be queried for its providers, so the lookup must fail with ErrUnknown, not
// ErrNotFound.
func TestLocateProviderOfUnresponsiveServer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		nodes := nodetest.Greeters(t, net.Hosts(6), tapestry.WithDatastore(dssync.MutexWrap(datastore.NewMapDatastore())), tapestry.WithDelegations())
		provider, err := nodes[2].Delegate(p2ptest.Key(5, 1).GetPublic())
		check(t, err)
		g := tapestry.GUIDFromBytes([]byte("object"))
		check(t, provider.Publish(t.Context(), []tapestry.GUID{g}))
		// Publish waits only for a quorum, and the server is three of this object's five roots.
		time.Sleep(time.Second)
		net.Crash(2)
		for r, err := range nodes[4].LocateObject(t.Context(), g, tapestry.ProvidersApp, tapestry.All()) {
			if !errors.Is(err, tapestry.ErrUnknown) || errors.Is(err, tapestry.ErrNotFound) {
				t.Errorf("%v, %v", r.ID, err)
			}
		}
	})
}

// Five of six servers that publish for delegated providers have just crashed. A lookup must query
// them concurrently, so that their timeouts do not add up.
func TestLocateQueriesUnresponsiveServersConcurrently(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		nodes := nodetest.Greeters(t, net.Hosts(10), tapestry.WithDatastore(dssync.MutexWrap(datastore.NewMapDatastore())), tapestry.WithDelegations())
		g := tapestry.GUIDFromBytes([]byte("object"))
		for i := 2; i < 8; i++ {
			provider, err := nodes[i].Delegate(p2ptest.Key(5, i).GetPublic())
			if err == nil {
				err = provider.Publish(t.Context(), []tapestry.GUID{g})
			}
			check(t, err)
		}
		check(t, nodes[7].PublishObject(t.Context(), g, tapestry.ProvidersApp))
		for i := 2; i < 7; i++ {
			net.Crash(i)
		}
		began := time.Now()
		found := 0
		for _, err := range nodes[9].LocateObject(t.Context(), g, tapestry.ProvidersApp, tapestry.All()) {
			if err == nil {
				found++
			}
		}
		if took := time.Since(began); found == 0 || took > 5*time.Second {
			t.Errorf("%d found after %v", found, took)
		}
	})
}
