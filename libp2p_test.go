package tapestry_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-cid"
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
		n, err := tapestry.New(net.Host())
		if err != nil {
			t.Fatal(err)
		}
		defer n.Close()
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
			n, err := tapestry.New(h, tapestry.WithSeeds(tapestry.SeedList{*host.InfoFromHost(hosts[0])}))
			if err != nil {
				t.Fatal(err)
			}
			defer n.Close()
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
				if own := slices.Index(got, hosts[i+1].ID()); count > 0 && (len(got) != count || own >= 0 && own != 2) || count == 0 && len(got) != 3 {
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
