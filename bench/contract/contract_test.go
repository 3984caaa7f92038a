package contract_test

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/boxo/ipns"
	"github.com/ipfs/boxo/path"
	"github.com/ipfs/boxo/routing/http/client"
	"github.com/ipfs/boxo/routing/http/contentrouter"
	"github.com/ipfs/go-cid"
	routinghelpers "github.com/libp2p/go-libp2p-routing-helpers"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/routing"
	"github.com/multiformats/go-multihash"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/delegated"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/service"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// unknownPeer is the ID of a host that does not exist.
var unknownPeer = peer.ID("\x00\x24\x08\x01\x12\x20aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa")

// router is a routing.Routing under test. Unsupported operations must return
// routing.ErrNotSupported or an empty result.
type router struct {
	routing.Routing
	inOverlay   bool // backed by the overlay, so lookups can succeed
	honorsCount bool // FindProvidersAsync honors its count argument
}

// ipnsRecord returns a signed IPNS record and its routing key.
func ipnsRecord(t *testing.T, sequence uint64) (key string, rec []byte) {
	t.Helper()
	owner := p2ptest.Key(7, 1)
	id, err := peer.IDFromPrivateKey(owner)
	if err != nil {
		t.Fatal(err)
	}
	r, err := ipns.NewRecord(owner, path.FromCid(cidOf(t, "content")), sequence, time.Now().Add(time.Hour), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	if rec, err = ipns.MarshalRecord(r); err != nil {
		t.Fatal(err)
	}
	return string(ipns.NameFromPeer(id).RoutingKey()), rec
}

// checkPrompt fails the test if f takes more than 100 ms of virtual time.
func checkPrompt(t *testing.T, what string, f func()) {
	t.Helper()
	began := time.Now()
	f()
	if time.Since(began) > 100*time.Millisecond {
		t.Errorf("%s took %v", what, time.Since(began))
	}
}

// Checks the contract of libp2p's routing interfaces for the node's Routing (directly and
// composed), for boxo's client of the HTTP service, and for the null router.
func TestRoutingContract(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := newOverlay(t, 6)
		over := contentrouter.NewContentRoutingClient(serve(t, nodes[5]))
		content := cidOf(t, "content")
		var servers []peer.ID
		for _, n := range nodes[1:5] {
			if err := n.Routing().Provide(t.Context(), content, true); err != nil {
				t.Fatal(err)
			}
			servers = append(servers, peerOf(n))
		}
		slices.Sort(servers)
		routers := map[string]router{
			"plugin":   {nodes[0].Routing(), true, true},
			"composed": {&routinghelpers.Compose{ContentRouting: nodes[0].Routing(), PeerRouting: nodes[0].Routing(), ValueStore: nodes[0].Routing()}, true, true},
			"http":     {&routinghelpers.Compose{ContentRouting: over, PeerRouting: over, ValueStore: over}, true, false},
			"null":     {&routinghelpers.Null{}, false, true},
		}
		for name, r := range routers {
			checkProviders(t, name, r, servers)
			checkPeers(t, name, r, peerOf(nodes[2]))
			checkMissing(t, name, r)
			checkPrompt(t, name+": Bootstrap", func() {
				if err := r.Bootstrap(t.Context()); err != nil {
					t.Errorf("%s: Bootstrap: %v", name, err)
				}
			})
		}
		sequence := uint64(0)
		for _, name := range []string{"plugin", "http", "composed"} {
			sequence++
			checkValues(t, name, routers, sequence)
		}
	})
}

// checkProviders checks that FindProvidersAsync returns the expected providers, honors its count,
// and always closes its channel, even if the context is canceled while results are unread.
func checkProviders(t *testing.T, name string, r router, want []peer.ID) {
	t.Helper()
	content := cidOf(t, "content")
	var none []peer.ID
	if !r.inOverlay {
		want = none
	}
	collect := func(ctx context.Context, count int) (ids []peer.ID) {
		for info := range r.FindProvidersAsync(ctx, content, count) {
			if r.inOverlay && len(info.Addrs) == 0 {
				t.Errorf("%s: %v without addresses", name, info.ID)
			}
			ids = append(ids, info.ID)
		}
		return ids
	}
	for _, count := range []int{0, 4, 100} {
		if got := slices.Sorted(slices.Values(collect(t.Context(), count))); !slices.Equal(got, want) {
			t.Errorf("%s: count %d: %v, want %v", name, count, got, want)
		}
	}
	if got := collect(t.Context(), 2); r.honorsCount && len(got) != min(2, len(want)) {
		t.Errorf("%s: count 2: %v", name, got)
	}
	for range r.FindProvidersAsync(t.Context(), cidOf(t, "unpublished"), 0) {
		t.Errorf("%s: found a provider of unpublished content", name)
	}
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	checkPrompt(t, name+": providers with a canceled context", func() { collect(canceled, 0) })
	ctx, cancel := context.WithCancel(t.Context())
	found := r.FindProvidersAsync(ctx, content, 0)
	synctest.Wait() // let the router block on sending a result
	cancel()
	for range found { // hangs unless the channel is closed
	}
	if err := r.Provide(t.Context(), cidOf(t, "not announced"), false); err != nil && !errors.Is(err, routing.ErrNotSupported) {
		t.Errorf("%s: Provide without announcing: %v", name, err)
	}
}

func checkPeers(t *testing.T, name string, r router, member peer.ID) {
	t.Helper()
	info, err := r.FindPeer(t.Context(), member)
	if (r.inOverlay && (err != nil || info.ID != member || len(info.Addrs) == 0)) || (!r.inOverlay && !errors.Is(err, routing.ErrNotFound)) {
		t.Errorf("%s: a member: %v, %v", name, info, err)
	}
	if info, err := r.FindPeer(t.Context(), unknownPeer); !errors.Is(err, routing.ErrNotFound) {
		t.Errorf("%s: unknown peer: %v, %v", name, info, err)
	}
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	checkPrompt(t, name+": a peer with a canceled context", func() {
		if _, err := r.FindPeer(canceled, unknownPeer); err == nil {
			t.Errorf("%s: no error for a canceled context", name)
		}
	})
}

// checkMissing checks that a missing value yields ErrNotFound or an empty channel, and that an
// unknown key namespace yields ErrNotSupported.
func checkMissing(t *testing.T, name string, r router) {
	t.Helper()
	missing := string(ipns.NameFromPeer(unknownPeer).RoutingKey())
	if v, err := r.GetValue(t.Context(), missing); !errors.Is(err, routing.ErrNotFound) {
		t.Errorf("%s: missing name: %x, %v", name, v, err)
	}
	found, err := r.SearchValue(t.Context(), missing)
	if err == nil {
		for v := range found {
			t.Errorf("%s: missing name: %x", name, v)
		}
	} else if !errors.Is(err, routing.ErrNotFound) {
		t.Errorf("%s: searching: %v", name, err)
	}
	if err := r.PutValue(t.Context(), "/else/x", []byte("x")); !errors.Is(err, routing.ErrNotSupported) {
		t.Errorf("%s: unknown namespace: %v", name, err)
	}
}

// checkValues stores a record through routers[by]. It checks that all routers of the overlay return
// that record, and that an older or invalid record does not replace it.
func checkValues(t *testing.T, by string, routers map[string]router, sequence uint64) {
	t.Helper()
	key, rec := ipnsRecord(t, sequence)
	if err := routers[by].PutValue(t.Context(), key, rec); err != nil {
		t.Errorf("%s: putting a record: %v", by, err)
	}
	_, older := ipnsRecord(t, sequence-1)
	if err := routers[by].PutValue(t.Context(), key, older); err == nil {
		t.Errorf("%s: an older record replaces a newer one", by)
	}
	if err := routers[by].PutValue(t.Context(), key, []byte("garbage")); err == nil {
		t.Errorf("%s: PutValue accepted garbage", by)
	}
	for name, r := range routers {
		if !r.inOverlay {
			continue
		}
		if got, err := r.GetValue(t.Context(), key); err != nil || !bytes.Equal(got, rec) {
			t.Errorf("%s: a record of %s: %x, %v", name, by, got, err)
		}
		found, err := r.SearchValue(t.Context(), key)
		if err != nil {
			t.Errorf("%s: searching: %v", name, err)
			continue
		}
		var last []byte
		for v := range found {
			last = v
		}
		if !bytes.Equal(last, rec) {
			t.Errorf("%s: searching ends with %x", name, last)
		}
	}
}

// newOverlay starts nodes, each in a zone of its own.
func newOverlay(t *testing.T, count int) (nodes []*tapestry.Node) {
	o := tapestrytest.NewOverlay()
	t.Cleanup(o.Close)
	for i := range count {
		nodes = append(nodes, o.Add("eu/"+string(rune('a'+i))))
	}
	time.Sleep(20 * time.Second) // bubble: the caller's; lets the overlay stabilize
	return nodes
}

func peerOf(n *tapestry.Node) peer.ID { return n.Status().Peer }

// serve runs the HTTP service of n without a socket, and returns boxo's client for it.
func serve(t *testing.T, n *tapestry.Node) *client.Client {
	t.Helper()
	handler, err := delegated.New(n, delegated.Config{})
	if err != nil {
		t.Fatal(err)
	}
	l, err := service.Listen(t.Context(), n, "router")
	if err != nil {
		t.Fatal(err)
	}
	go delegated.NewServer(handler).Serve(l)
	c, err := client.New("http://router", client.WithHTTPClient(&http.Client{Transport: service.NewDialer(n).Transport()}))
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func cidOf(t *testing.T, content string) cid.Cid {
	t.Helper()
	c, err := cid.V1Builder{Codec: cid.Raw, MhType: multihash.SHA2_256}.Sum([]byte(content))
	if err != nil {
		t.Fatal(err)
	}
	return c
}
