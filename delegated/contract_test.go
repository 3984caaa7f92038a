package delegated_test

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/boxo/ipns"
	"github.com/ipfs/boxo/path"
	"github.com/ipfs/boxo/routing/http/contentrouter"
	routinghelpers "github.com/libp2p/go-libp2p-routing-helpers"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/routing"
	"github.com/tapestry-dolr/tapestry/delegated"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

// nobody is the ID of a host that does not exist.
var nobody = peer.ID("\x00\x24\x08\x01\x12\x20aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa")

// router is an implementation of libp2p's routing interfaces. What it does not support is
// routing.ErrNotSupported, or gives an empty result.
type router struct {
	routing.Routing
	finds  bool // it belongs to an overlay
	counts bool // FindProvidersAsync sends no more than it was asked for
}

// nameRecord returns an IPNS record and its routing key.
func nameRecord(t *testing.T, sequence uint64) (key string, rec []byte) {
	t.Helper()
	owner := p2ptest.Key(7, 1)
	id, err := peer.IDFromPrivateKey(owner)
	if err != nil {
		t.Fatal(err)
	}
	r, err := ipns.NewRecord(owner, path.FromCid(named(t, "content")), sequence, time.Now().Add(time.Hour), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	if rec, err = ipns.MarshalRecord(r); err != nil {
		t.Fatal(err)
	}
	return string(ipns.NameFromPeer(id).RoutingKey()), rec
}

// within fails if f takes longer than a call that asks no other node.
func within(t *testing.T, what string, f func()) {
	t.Helper()
	began := time.Now()
	if f(); time.Since(began) > 100*time.Millisecond {
		t.Errorf("%s took %v", what, time.Since(began))
	}
}

// The contract of libp2p's routing interfaces holds for the node's own router, for boxo's client
// of our service, and for a router that knows nothing.
func TestRoutersKeepTheContract(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := world(t, 6)
		c := serve(t, nodes[5], delegated.Config{}).boxo()
		over := contentrouter.NewContentRoutingClient(c)
		content := named(t, "content")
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
			within(t, name+": Bootstrap", func() {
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

// checkProviders checks that the channel has no more results than were asked for. It must be
// closed always, also if the context is canceled or nobody reads.
func checkProviders(t *testing.T, name string, r router, want []peer.ID) {
	t.Helper()
	content := named(t, "content")
	var none []peer.ID
	if !r.finds {
		want = none
	}
	collect := func(ctx context.Context, count int) (ids []peer.ID) {
		for info := range r.FindProvidersAsync(ctx, content, count) {
			if r.finds && len(info.Addrs) == 0 {
				t.Errorf("%s: %v without addresses", name, info.ID)
			}
			ids = append(ids, info.ID)
		}
		return ids
	}
	for _, count := range []int{0, 4, 100} {
		if got := sorted(collect(t.Context(), count)); !slices.Equal(got, want) {
			t.Errorf("%s: %d providers asked for: %v, want %v", name, count, got, want)
		}
	}
	if got := collect(t.Context(), 2); r.counts && len(got) != min(2, len(want)) {
		t.Errorf("%s: two asked for: %v", name, got)
	}
	for range r.FindProvidersAsync(t.Context(), named(t, "nobody's"), 0) {
		t.Errorf("%s: somebody provides nobody's content", name)
	}
	ended, end := context.WithCancel(t.Context())
	end()
	within(t, name+": providers with a context that has ended", func() { collect(ended, 0) })
	ctx, end := context.WithCancel(t.Context())
	found := r.FindProvidersAsync(ctx, content, 0)
	synctest.Wait() // the router waits for a reader
	end()
	for range found { // ends when the channel is closed
	}
	if err := r.Provide(t.Context(), named(t, "kept quiet"), false); err != nil && !errors.Is(err, routing.ErrNotSupported) {
		t.Errorf("%s: Provide without announcing: %v", name, err)
	}
}

func checkPeers(t *testing.T, name string, r router, member peer.ID) {
	t.Helper()
	info, err := r.FindPeer(t.Context(), member)
	if r.finds && (err != nil || info.ID != member || len(info.Addrs) == 0) || !r.finds && !errors.Is(err, routing.ErrNotFound) {
		t.Errorf("%s: a member: %v, %v", name, info, err)
	}
	if info, err := r.FindPeer(t.Context(), nobody); !errors.Is(err, routing.ErrNotFound) {
		t.Errorf("%s: nobody: %v, %v", name, info, err)
	}
	ended, end := context.WithCancel(t.Context())
	end()
	within(t, name+": a peer with a context that has ended", func() {
		if _, err := r.FindPeer(ended, nobody); err == nil {
			t.Errorf("%s: no error though the context has ended", name)
		}
	})
}

// checkMissing checks calls without a result: ErrNotFound or an empty channel for what does not
// exist, ErrNotSupported for kinds that are not stored.
func checkMissing(t *testing.T, name string, r router) {
	t.Helper()
	missing := string(ipns.NameFromPeer(nobody).RoutingKey())
	if v, err := r.GetValue(t.Context(), missing); !errors.Is(err, routing.ErrNotFound) {
		t.Errorf("%s: nobody's name: %x, %v", name, v, err)
	}
	found, err := r.SearchValue(t.Context(), missing)
	if err == nil {
		for v := range found {
			t.Errorf("%s: nobody's name: %x", name, v)
		}
	} else if !errors.Is(err, routing.ErrNotFound) {
		t.Errorf("%s: searching: %v", name, err)
	}
	if err := r.PutValue(t.Context(), "/else/x", []byte("x")); !errors.Is(err, routing.ErrNotSupported) {
		t.Errorf("%s: a kind that nobody keeps: %v", name, err)
	}
}

// checkValues checks that all routers of the overlay get a value that one of them has put, and
// that an older one does not replace it.
func checkValues(t *testing.T, by string, routers map[string]router, sequence uint64) {
	t.Helper()
	key, rec := nameRecord(t, sequence)
	if err := routers[by].PutValue(t.Context(), key, rec); err != nil {
		t.Errorf("%s: putting a record: %v", by, err)
	}
	_, older := nameRecord(t, sequence-1)
	if err := routers[by].PutValue(t.Context(), key, older); err == nil {
		t.Errorf("%s: an older record replaces a newer one", by)
	}
	if err := routers[by].PutValue(t.Context(), key, []byte("garbage")); err == nil {
		t.Errorf("%s: garbage is a record", by)
	}
	for name, r := range routers {
		if !r.finds {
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

// An IPNS record and a missing one have the headers of the specification.
func TestNamesHaveTheHeadsOfTheSpecification(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := world(t, 4)
		s := serve(t, nodes[3], delegated.Config{})
		key, rec := nameRecord(t, 1)
		name, err := ipns.NameFromRoutingKey([]byte(key))
		if err != nil {
			t.Fatal(err)
		}
		at := "/routing/v1/ipns/" + name.String()
		if r := s.get(at); r.status != 200 || !strings.HasPrefix(r.head.Get("Content-Type"), "text/plain") {
			t.Errorf("before it is put: %d %v", r.status, r.head)
		} else if age, _ := whole(t, r); age != 15 {
			t.Errorf("before it is put: %v", r.head)
		}
		if r := s.ask("PUT", at, string(rec), "Content-Type: application/vnd.ipfs.ipns-record"); r.status != 200 {
			t.Fatalf("put: %d %s", r.status, r.body)
		}
		for what, r := range map[string]reply{
			"garbage": s.ask("PUT", at, "garbage", "Content-Type: application/vnd.ipfs.ipns-record"), "another type": s.ask("PUT", at, string(rec), "Content-Type: text/plain"),
			"another's name": s.ask("PUT", "/routing/v1/ipns/"+ipns.NameFromPeer(peerOf(nodes[0])).String(), string(rec), "Content-Type: application/vnd.ipfs.ipns-record"),
		} {
			if r.status < 400 || r.status >= 500 {
				t.Errorf("%s: %d %s", what, r.status, r.body)
			}
		}
		r := s.get(at)
		if r.status != 200 || r.body != string(rec) || r.head.Get("Etag") == "" || r.head.Get("Expires") == "" ||
			r.head.Get("Content-Type") != "application/vnd.ipfs.ipns-record" || !strings.HasPrefix(r.head.Get("Cache-Control"), "public, max-age=60,") {
			t.Errorf("%d %v", r.status, r.head)
		}
		if r := s.get(at, "Accept: application/json"); r.status != 406 {
			t.Errorf("as JSON: %d %s", r.status, r.body)
		}
	})
}
