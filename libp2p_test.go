package tapestry_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-cid"
	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/routing"
	drouting "github.com/libp2p/go-libp2p/p2p/discovery/routing"
	"github.com/multiformats/go-multihash"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// hashContent returns the SHA-256 multihash of content.
func hashContent(t *testing.T, content string) multihash.Multihash {
	t.Helper()
	m, err := multihash.Sum([]byte(content), multihash.SHA2_256, -1)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// providers collects what FindProvidersAsync sends, until the channel is closed.
func providers(ctx context.Context, r *tapestry.Routing, c cid.Cid, count int) (ids []peer.ID) {
	for info := range r.FindProvidersAsync(ctx, c, count) {
		ids = append(ids, info.ID)
	}
	return ids
}

func peerOf(n *tapestry.Node) peer.ID { return n.Status().Peer }

// Content provided under one CID is found under any CID with the same multihash. A lookup returns
// at most the requested number of providers, and omits providers that have withdrawn.
func TestFindProvidersMatchesByMultihash(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes, m := nodetest.Settled(t, 5), hashContent(t, "content")
		zero, raw := cid.NewCidV0(m), cid.NewCidV1(cid.Raw, m)
		for _, n := range nodes[:3] {
			if err := n.Routing().Provide(t.Context(), zero, true); err != nil {
				t.Fatal(err)
			}
		}
		if err := nodes[3].Routing().Provide(t.Context(), raw, false); err != nil {
			t.Fatal(err) // with announce=false, nothing is published
		}
		requester, all := nodes[4].Routing(), []peer.ID{peerOf(nodes[0]), peerOf(nodes[1]), peerOf(nodes[2])}
		slices.Sort(all)
		for _, count := range []int{0, 3, 16, 100} {
			got := providers(t.Context(), requester, raw, count)
			slices.Sort(got)
			if !slices.Equal(got, all) {
				t.Errorf("count %d: %v, want %v", count, got, all)
			}
		}
		if got := providers(t.Context(), requester, zero, 2); len(got) != 2 || got[0] == got[1] {
			t.Errorf("count 2: %v", got)
		}
		if err := nodes[0].Routing().Withdraw(t.Context(), raw); err != nil {
			t.Fatal(err)
		}
		if got := providers(t.Context(), requester, zero, 0); len(got) != 2 || slices.Contains(got, peerOf(nodes[0])) {
			t.Errorf("after one provider withdrew: %v", got)
		}
		if got := providers(t.Context(), requester, cid.NewCidV0(hashContent(t, "nobody's")), 0); len(got) != 0 {
			t.Errorf("unknown content: %v", got)
		}
	})
}

// FindProvidersAsync closes its channel in every case, and does not block on a caller that cancels
// and stops reading.
func TestFindProvidersAlwaysClosesChannel(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes, c := nodetest.Settled(t, 3), cid.NewCidV0(hashContent(t, "content"))
		for _, n := range nodes {
			if err := n.Routing().Provide(t.Context(), c, true); err != nil {
				t.Fatal(err)
			}
		}
		ctx, cancel := context.WithCancel(t.Context())
		found := nodes[2].Routing().FindProvidersAsync(ctx, c, 0)
		<-found
		cancel() // synctest reports the sending goroutine if it leaks
		synctest.Wait()
		for range found { // the test hangs here if the channel is never closed
			t.Error("received a provider after cancel")
		}
		if got := providers(ctx, nodes[2].Routing(), c, 0); len(got) != 0 {
			t.Errorf("with a canceled context: %v", got)
		}
		if got := providers(t.Context(), nodes[2].Routing(), cid.Undef, 0); len(got) != 0 {
			t.Errorf("an undefined CID: %v", got)
		}
		nodes[2].Close()
		if got := providers(t.Context(), nodes[2].Routing(), c, 0); len(got) != 0 {
			t.Errorf("a closed node: %v", got)
		}
	})
}

// ProvideMany publishes all its keys, and libp2p's routing discovery works on top of Routing.
func TestProvideManyAndRoutingDiscovery(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Settled(t, 4)
		var many []multihash.Multihash
		for i := range 50 {
			many = append(many, hashContent(t, fmt.Sprint(i)))
		}
		if err := nodes[0].Routing().ProvideMany(t.Context(), many); err != nil {
			t.Fatal(err)
		}
		apps := maps.Collect(nodes[0].Published())
		if g := tapestry.GUIDFromMultihash(many[49]); len(apps) != 50 || apps[g] != tapestry.ProvidersApp {
			t.Errorf("%d published, the last for %q", len(apps), apps[g])
		}
		if _, err := drouting.NewRoutingDiscovery(nodes[1].Routing()).Advertise(t.Context(), "a topic"); err != nil {
			t.Fatal(err)
		}
		found, err := drouting.NewRoutingDiscovery(nodes[2].Routing()).FindPeers(t.Context(), "a topic")
		if err != nil {
			t.Fatal(err)
		}
		if info, ok := <-found; !ok || info.ID != peerOf(nodes[1]) || len(info.Addrs) == 0 {
			t.Errorf("found %v", info)
		}
	})
}

// FindPeer returns the addresses of every member, whether or not the caller has a link to it.
func TestFindPeerWithAndWithoutLink(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Settled(t, 28, tapestry.WithMaxLinks(20))
		far := 0
		for _, n := range nodes[1:] {
			if !slices.ContainsFunc(nodes[0].Status().Neighbors, func(nb tapestry.Neighbor) bool { return nb.ID == n.ID() }) {
				far++
			}
			info, err := nodes[0].Routing().FindPeer(t.Context(), peerOf(n))
			if err != nil || info.ID != peerOf(n) || len(info.Addrs) == 0 {
				t.Errorf("%v: %v", info, err)
			}
		}
		t.Logf("%d of 27 nodes have no link to node 0", far)
		if far == 0 {
			t.Error("all nodes are linked to node 0, want some without a link")
		}
		self, err := nodes[0].Routing().FindPeer(t.Context(), peerOf(nodes[0]))
		if err != nil || self.ID != peerOf(nodes[0]) || len(self.Addrs) == 0 {
			t.Errorf("itself: %v, %v", self, err)
		}
		unknown, err := peer.IDFromPrivateKey(p2ptest.Key(9, 9))
		if err != nil {
			t.Fatal(err)
		}
		if info, err := nodes[0].Routing().FindPeer(t.Context(), unknown); !errors.Is(err, routing.ErrNotFound) {
			t.Errorf("unknown peer: %v, %v", info, err)
		}
		if _, err := nodes[0].Routing().FindPeer(t.Context(), ""); !errors.Is(err, tapestry.ErrOption) {
			t.Errorf("empty peer ID: %v", err)
		}
	})
}

// Routing returns the documented errors for unsupported keys, invalid arguments and calls before
// the node has joined.
func TestRoutingErrors(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		n := nodetest.New(t, net.Host())
		r, c := n.Routing(), cid.NewCidV0(hashContent(t, "content"))
		_, get := r.GetValue(t.Context(), "/else/x")
		_, search := r.SearchValue(t.Context(), "/else/x")
		for name, err := range map[string]error{"put": r.PutValue(t.Context(), "/else/x", nil), "get": get, "search": search} {
			if !errors.Is(err, routing.ErrNotSupported) {
				t.Errorf("%s: %v", name, err)
			}
		}
		if err := r.Bootstrap(t.Context()); err != nil || r.Ready() {
			t.Errorf("bootstrap: %v; ready: %v", err, r.Ready())
		}
		name, rec := ipnsRecord(t, 1, 1)
		_, get = r.GetValue(t.Context(), name)
		for name, err := range map[string]error{
			"put value": r.PutValue(t.Context(), name, rec), "get value": get,
			"provide": r.Provide(t.Context(), c, true), "many": r.ProvideMany(t.Context(), []multihash.Multihash{c.Hash()}),
			"find peer": nodetest.ErrorOf(r.FindPeer(t.Context(), must(peer.IDFromPrivateKey(p2ptest.Key(9, 9))))),
		} {
			if !errors.Is(err, tapestry.ErrNotJoined) {
				t.Errorf("%s before it has joined: %v", name, err)
			}
		}
		for name, err := range map[string]error{"provide": r.Provide(t.Context(), cid.Undef, true), "withdraw": r.Withdraw(t.Context(), cid.Undef)} {
			if !errors.Is(err, tapestry.ErrOption) {
				t.Errorf("%s of an undefined CID: %v", name, err)
			}
		}
		if err := nodetest.JoinAndWait(t.Context(), n); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if !r.Ready() {
			t.Error("not ready")
		}
		n.Close()
		if r.Ready() {
			t.Error("ready when closed")
		}
	})
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// Routing supports the call sequences of programs that were written for kad-dht.
func TestRoutingSupportsKadDHTUsage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hosts := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(4)
		nodetest.Start(t, hosts[0])
		c, all := cid.NewCidV0(hashContent(t, "content")), []*tapestry.Routing(nil)
		for i, h := range hosts[1:] {
			n := nodetest.New(t, h, tapestry.WithSeeds(tapestry.SeedList{*host.InfoFromHost(hosts[0])}))
			if err := n.Routing().Bootstrap(t.Context()); err != nil {
				t.Error(err)
			}
			if i == 1 {
				synctest.Wait() // until the node is joining
			}
			if i > 0 { // a redundant Join after Bootstrap is harmless
				if err := n.Join(t.Context()); err != nil {
					t.Error(err)
				}
			}
			if err := n.WaitReady(t.Context()); err != nil {
				t.Fatal(err)
			}
			if err := n.Routing().Provide(t.Context(), c, true); err != nil {
				t.Fatal(err)
			}
			all = append(all, n.Routing())
		}
		for i, r := range all {
			for count := range 4 {
				got := providers(t.Context(), r, c, count)
				if own := slices.Index(got, hosts[i+1].ID()); (count > 0 && (len(got) != count || (own >= 0 && own != 2))) || (count == 0 && len(got) != 3) {
					t.Errorf("count %d: got %d providers, own host at index %d", count, len(got), own)
				}
			}
		}
		store, provider := hosts[1].Peerstore(), hosts[3].ID()
		for name, search := range map[string]func(){
			"providers": func() { providers(t.Context(), all[0], c, 0) },
			"peer":      func() { all[0].FindPeer(t.Context(), provider) },
		} {
			store.ClearAddrs(provider)
			search()
			if len(store.Addrs(provider)) == 0 {
				t.Errorf("find %s: the host does not know the address", name)
			}
		}
	})
}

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
		if err := r.StartProviding(false, all[0]); !errors.Is(err, tapestry.ErrDatastore) {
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

func TestStopProvidingSurvivesRestart(t *testing.T) {
	t.Parallel()
	for name, stop := range map[string]func(*tapestry.Node) error{
		"Close":    (*tapestry.Node).Close,
		"Shutdown": func(n *tapestry.Node) error { return n.Shutdown(context.Background()) },
	} {
		synctest.Test(t, func(t *testing.T) {
			h, all := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Host(), keys(t, 0, 50)
			store := tapestry.WithDatastore(dssync.MutexWrap(datastore.NewMapDatastore()))
			n := nodetest.Start(t, h, store)
			if err := n.Routing().StartProviding(false, all...); err != nil {
				t.Fatal(err)
			}
			time.Sleep(provideDelay)
			if err := errors.Join(n.Routing().StopProviding(all[:20]...), stop(n)); err != nil {
				t.Fatal(err)
			}
			n = nodetest.New(t, h, store) // It does not join, so its queue never runs.
			if err := errors.Join(n.Routing().StopProviding(all[20:45]...), stop(n)); err != nil {
				t.Fatal(err)
			}
			n = nodetest.Start(t, h, store)
			time.Sleep(provideDelay)
			if got := countProvided(t, n, all); got != 5 {
				t.Errorf("%d keys are provided after %s, want 5", got, name)
			}
		})
	}
}

// Keys stay queued until the node has joined, and Clear empties the queue.
func TestStartProvidingQueuesUntilJoined(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net, all := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}), keys(t, 0, 50)
		seed := net.Host()
		nodetest.Start(t, seed)
		late := nodetest.New(t, net.Host())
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
		if err := nodetest.New(t, p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Host()).Routing().StartProviding(false, keys(t, 0, 1)[0], nil); !errors.Is(err, tapestry.ErrOption) {
			t.Errorf("%v", err)
		}
	})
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

func TestBootstrapOfFirstNode(t *testing.T) {
	t.Parallel()
	for name, opts := range map[string][]tapestry.Option{"no source": nil, "empty source": {tapestry.WithSeeds(tapestry.SeedList{})}} {
		for _, mode := range []tapestry.Mode{tapestry.ModeServer, tapestry.ModeClient} {
			t.Run(name+"/"+mode.String(), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					hosts := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(4)
					first, late := nodetest.New(t, hosts[0], opts...), nodetest.New(t, hosts[1], opts...)
					err := errors.Join(first.Routing().Bootstrap(t.Context()), late.Routing().Bootstrap(t.Context()))
					time.Sleep(time.Minute + time.Second/2)
					if err != nil || first.Routing().Ready() {
						t.Fatalf("alone: %v, state %v", err, first.State())
					}
					second := nodetest.New(t, hosts[2], tapestry.WithMode(mode))
					if err := second.Join(t.Context(), nodetest.Seeds(hosts[0])...); err != nil {
						t.Fatal(err)
					}
					// Join with seeds works both before and after a node has founded an overlay.
					other := nodetest.Start(t, hosts[3])
					for _, n := range []*tapestry.Node{late, first} {
						if err := n.Join(t.Context(), nodetest.Seeds(hosts[3])...); err != nil {
							t.Fatal(err)
						}
						if !hasNeighbor(n, other) {
							t.Error("Join returned before the overlays merged")
						}
					}
				})
			})
		}
	}
}

func TestJoinOfFounderWaitsForMerge(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hosts := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(13)
		others := nodetest.Overlay(t, hosts[3:], func(int) []tapestry.Option { return nil })
		first, second := nodetest.New(t, hosts[0]), nodetest.New(t, hosts[1])
		if err := errors.Join(first.Routing().Bootstrap(t.Context()), second.Join(t.Context(), nodetest.Seeds(hosts[0])...)); err != nil {
			t.Fatal(err)
		}
		nodetest.New(t, hosts[2])
		if err := first.Join(t.Context(), nodetest.Seeds(hosts[2])...); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("through a seed that is in no overlay: %v", err)
		}
		if err := first.Join(t.Context(), nodetest.Seeds(hosts[2:4]...)...); err != nil {
			t.Fatal(err)
		}
		for i, other := range others {
			if !hasNeighbor(other, first) {
				t.Errorf("node %d does not know the founder", i)
			}
		}
	})
}
