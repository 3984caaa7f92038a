package tapestry_test

import (
	"errors"
	"fmt"
	"maps"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-cid"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/multiformats/go-multihash"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// provider is the interface that Kubo requires of a content provider system.
type provider interface {
	StartProviding(force bool, keys ...multihash.Multihash) error
	StopProviding(keys ...multihash.Multihash) error
	ProvideOnce(keys ...multihash.Multihash) error
	Clear() int
	RefreshSchedule() error
	Close() error
}

var _ provider = (*tapestry.Routing)(nil)

func keys(t *testing.T, from, to int) (all []multihash.Multihash) {
	t.Helper()
	for i := from; i < to; i++ {
		all = append(all, hashContent(t, fmt.Sprint("key ", i)))
	}
	return all
}

// countProvided returns the total number of providers that n finds for keys.
func countProvided(t *testing.T, n *tapestry.Node, keys []multihash.Multihash) (found int) {
	t.Helper()
	for _, k := range keys {
		found += len(providers(t.Context(), n.Routing(), cid.NewCidV0(k), 0))
	}
	return found
}

const provideDelay = 2 * time.Second

func TestStartProvidingIsAsynchronous(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes, all := nodetest.Settled(t, 4), keys(t, 0, 100)
		r, began := nodes[0].Routing(), time.Now()
		if err := errors.Join(r.StartProviding(false, all...), r.StopProviding(all[90:]...)); err != nil || time.Since(began) > 0 {
			t.Fatalf("after %v: %v", time.Since(began), err)
		}
		time.Sleep(provideDelay)
		if n := countProvided(t, nodes[1], all); n != 90 {
			t.Errorf("%d keys found", n)
		}
		before := nodes[0].Status().LaysOut
		if err := r.StartProviding(false, all[:90]...); err != nil {
			t.Fatal(err)
		}
		time.Sleep(provideDelay)
		if after := nodes[0].Status().LaysOut; after != before {
			t.Errorf("%d messages sent for keys that were already provided", after-before)
		}
		if err := errors.Join(r.StartProviding(true, all[:1]...), r.StopProviding(all[10:90]...)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(provideDelay)
		if after := nodes[0].Status().LaysOut; after == before {
			t.Error("a forced StartProviding sent no messages")
		}
		if n, listed := countProvided(t, nodes[2], all), len(maps.Collect(nodes[0].Published())); n != 10 || listed != 10 {
			t.Errorf("%d keys found, %d published", n, listed)
		}
	})
}

// Keys passed to ProvideOnce are not persisted. They expire after OnceLife, unless StartProviding
// makes them permanent or ProvideOnce extends them.
func TestProvideOnceExpires(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d, all := nodetest.NewDisk(), keys(t, 0, 60)
		_, first, others := nodetest.WithDisk(t, 3, d)
		r := first.Routing()
		if err := errors.Join(r.StartProviding(false, all[0]), r.ProvideOnce(all...)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(provideDelay)
		if n, recorded := countProvided(t, others[0], all), len(d.Records(t)); n != 60 || recorded != 1 {
			t.Errorf("%d keys found, %d journaled", n, recorded)
		}
		time.Sleep(tapestry.OnceLife / 2)
		if err := errors.Join(r.StartProviding(false, all[1]), r.ProvideOnce(all[2])); err != nil {
			t.Fatal(err)
		}
		time.Sleep(tapestry.OnceLife/2 + provideDelay)
		if n, recorded := countProvided(t, others[0], all), len(d.Records(t)); n != 3 || recorded != 2 {
			t.Errorf("an hour later %d keys found, %d journaled", n, recorded)
		}
		time.Sleep(tapestry.OnceLife / 2)
		if n := countProvided(t, others[0], all); n != 2 {
			t.Errorf("after the extension expired: %d keys found, want 2", n)
		}
	})
}

// ProvideOnce does not put an expiry on a key whose StartProviding is still being retried.
func TestProvideOnceKeepsPendingPermanentKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d, all := nodetest.NewDisk(), keys(t, 0, 1)
		_, first, others := nodetest.WithDisk(t, 3, d)
		r := first.Routing()
		d.Full.Store(true)
		if err := r.StartProviding(false, all[0]); err != nil {
			t.Fatal(err)
		}
		time.Sleep(provideDelay)
		if err := r.ProvideOnce(all[0]); err != nil {
			t.Fatal(err)
		}
		d.Full.Store(false)
		time.Sleep(tapestry.OnceLife + provideDelay)
		if n, recorded := countProvided(t, others[0], all), len(d.Records(t)); n != 1 || recorded != 1 {
			t.Errorf("%d keys found, %d journaled", n, recorded)
		}
	})
}

// Keys stay queued until the node has joined, and Clear empties the queue.
func TestStartProvidingQueuesUntilJoined(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net, all := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}), keys(t, 0, 50)
		seed := net.Host()
		nodetest.Start(t, seed)
		late := newNode(t, net.Host())
		r := late.Routing()
		if err := errors.Join(r.StartProviding(false, all[:20]...), r.ProvideOnce(all[20:30]...), r.StopProviding(all[0])); err != nil {
			t.Fatal(err)
		}
		time.Sleep(provideDelay)
		if n := r.Clear(); n != 29 {
			t.Errorf("%d cleared", n)
		}
		if err := r.StartProviding(false, all[30:]...); err != nil {
			t.Fatal(err)
		}
		if err := nodetest.JoinAndWait(t.Context(), late, *host.InfoFromHost(seed)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(provideDelay)
		if n := countProvided(t, late, all); n != 20 {
			t.Errorf("%d keys found", n)
		}
	})
}

// Keys that could not be provided are retried periodically, and immediately after RefreshSchedule.
func TestStartProvidingRetriesFailedKeys(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes, all := nodetest.Settled(t, 3, tapestry.WithLimits(tapestry.Limits{Published: 10})), keys(t, 0, 15)
		r := nodes[0].Routing()
		if err := r.StartProviding(false, all...); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Minute) // the retry interval grows to one minute
		if n := countProvided(t, nodes[1], all); n != 10 {
			t.Fatalf("%d keys found", n)
		}
		for _, k := range all {
			if len(providers(t.Context(), nodes[1].Routing(), cid.NewCidV0(k), 0)) == 1 {
				if err := r.StopProviding(k); err != nil {
					t.Fatal(err)
				}
			}
		}
		time.Sleep(provideDelay)
		if err := r.RefreshSchedule(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(provideDelay)
		if n := countProvided(t, nodes[1], all); n != 5 {
			t.Errorf("%d keys found after capacity was freed, want 5", n)
		}
	})
}

func TestProviderMethodsFailAfterClose(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes, all := nodetest.Settled(t, 2), keys(t, 0, 3)
		closed, gone := nodes[0].Routing(), nodes[1].Routing()
		if err := errors.Join(closed.StartProviding(false, all...), closed.Close(), closed.Close(), nodes[1].Close()); err != nil {
			t.Fatal(err)
		}
		for _, r := range []provider{closed, gone, nodes[0].Routing()} {
			for name, err := range map[string]error{
				"start": r.StartProviding(true, all...), "stop": r.StopProviding(all...), "once": r.ProvideOnce(all...), "refresh": r.RefreshSchedule(),
			} {
				if !errors.Is(err, tapestry.ErrClosed) {
					t.Errorf("%s: %v", name, err)
				}
			}
		}
		if err := closed.Provide(t.Context(), cid.NewCidV0(all[0]), true); err != nil {
			t.Errorf("Provide after Routing.Close: %v", err)
		}
	})
}

func TestStartProvidingRejectsEmptyKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		if err := newNode(t, p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Host()).Routing().StartProviding(false, keys(t, 0, 1)[0], nil); !errors.Is(err, tapestry.ErrOption) {
			t.Errorf("%v", err)
		}
	})
}

// newNode returns a node that has not joined an overlay.
func newNode(t *testing.T, h host.Host) *tapestry.Node {
	t.Helper()
	n, err := tapestry.New(h)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	return n
}

func TestProvideOverridesProvideOnceExpiry(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes, m := nodetest.Settled(t, 3), hashContent(t, "content")
		c := cid.NewCidV0(m)
		if err := nodes[0].Routing().ProvideOnce(m); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if err := nodes[0].Routing().Provide(t.Context(), c, true); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * tapestry.OnceLife)
		if got := providers(t.Context(), nodes[1].Routing(), c, 0); len(got) != 1 {
			t.Errorf("%d providers", len(got))
		}
	})
}

// Each key is provided at another moment around the end of its ProvideOnce.
func TestProvideWinsRaceWithProvideOnceExpiry(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Settled(t, 3)
		var calls sync.WaitGroup
		for offset := -20 * time.Millisecond; offset < 60*time.Millisecond; offset += 4 * time.Millisecond {
			m := hashContent(t, offset.String())
			if err := nodes[0].Routing().ProvideOnce(m); err != nil {
				t.Fatal(err)
			}
			calls.Go(func() {
				time.Sleep(tapestry.OnceLife + offset)
				err := nodes[0].Routing().Provide(t.Context(), cid.NewCidV0(m), true)
				time.Sleep(time.Minute)
				if got := providers(t.Context(), nodes[1].Routing(), cid.NewCidV0(m), 0); err != nil || len(got) != 1 {
					t.Errorf("at %v: %d providers, %v", offset, len(got), err)
				}
			})
		}
		calls.Wait()
	})
}
