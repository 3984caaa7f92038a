package messaging_test

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"

	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// Two nodes serve an object, and one of them is disconnected from the overlay. Its lookups for
// other servers cannot reach the roots, so they must fail with ErrUnknown, not ErrNotFound.
func TestOpenStreamWithUnreachableRoots(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		nodes := nodetest.Greeters(t, net.Hosts(8))
		g := tapestry.GUIDFromBytes([]byte("object"))
		for _, n := range nodes[:2] {
			if err := n.PublishObject(t.Context(), g, "greeter"); err != nil {
				t.Fatal(err)
			}
		}
		for i := range nodes[1:] {
			net.Cut(0, i+1)
			net.Cut(i+1, 0)
		}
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
		if err != nil {
			t.Fatal(err)
		}
		if err := gone.Publish(t.Context(), all); err != nil {
			t.Fatal(err)
		}
		for _, g := range all {
			if err := far.PublishObject(t.Context(), g, tapestry.ProvidersApp); err != nil {
				t.Fatal(err)
			}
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
		if err != nil {
			t.Fatal(err)
		}
		g := tapestry.GUIDFromBytes([]byte("object"))
		if err := provider.Publish(t.Context(), []tapestry.GUID{g}); err != nil {
			t.Fatal(err)
		}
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
			if err != nil {
				t.Fatal(err)
			}
		}
		if err := nodes[7].PublishObject(t.Context(), g, tapestry.ProvidersApp); err != nil {
			t.Fatal(err)
		}
		for i := 2; i < 7; i++ {
			net.Crash(i)
		}
		began, found := time.Now(), 0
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
