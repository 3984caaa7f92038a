//lint:file-ignore SA1019 Kubo still publishes by what boxo calls historic

package delegated_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/boxo/routing/http/types"
	"github.com/ipfs/go-cid"
	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"
	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/routing"
	"github.com/multiformats/go-multiaddr"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/delegated"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// A guest is a delegated provider. It signs its records with its own key, as Kubo does when it
// publishes through a custom router. .ci/interop/kubo tests with the real one.
type guest struct {
	*service
	key  crypto.PrivKey
	info peer.AddrInfo
}

func guestOn(s *service, h host.Host) guest {
	return guest{s, h.Peerstore().PrivKey(h.ID()), *host.InfoFromHost(h)}
}

// signedRequest returns the body of a request to provide content.
func (g guest) signedRequest(content []cid.Cid, ttl time.Duration) string {
	r := types.WriteBitswapRecord{Schema: types.SchemaBitswap, Protocol: "transport-bitswap"}
	r.Payload = types.BitswapPayload{ID: &g.info.ID, Timestamp: &types.Time{Time: time.Now()}, AdvisoryTTL: &types.Duration{Duration: ttl}}
	for _, c := range content {
		r.Payload.Keys = append(r.Payload.Keys, types.CID{Cid: c})
	}
	for _, a := range g.info.Addrs {
		r.Payload.Addrs = append(r.Payload.Addrs, types.Multiaddr{Multiaddr: a})
	}
	if err := r.Sign(g.info.ID, g.key); err != nil {
		g.t.Fatal(err)
	}
	record, err := json.Marshal(&r)
	if err != nil {
		g.t.Fatal(err)
	}
	return fmt.Sprintf(`{"Providers":[%s]}`, record)
}

// provide publishes content, and returns the TTL that the service has granted.
func (g guest) provide(content []cid.Cid, ttl time.Duration) (time.Duration, error) {
	r := g.request("PUT", providePath, g.signedRequest(content, ttl))
	var reply struct {
		ProvideResults []struct{ AdvisoryTTL types.Duration }
	}
	if r.status != http.StatusOK || json.Unmarshal([]byte(r.body), &reply) != nil || len(reply.ProvideResults) != 1 {
		return 0, fmt.Errorf("%d %s", r.status, r.body)
	}
	return reply.ProvideResults[0].AdvisoryTTL.Duration, nil
}

// newGuest returns a guest without a host.
func newGuest(t *testing.T, s *service, i int, addr string) (guest, peer.AddrInfo) {
	t.Helper()
	key := p2ptest.Key(77, i)
	id, err := peer.IDFromPrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	info := peer.AddrInfo{ID: id, Addrs: []multiaddr.Multiaddr{multiaddr.StringCast(addr)}}
	return guest{s, key, info}, info
}

// findProviders looks up content from node n, and returns the providers with their addresses as
// sorted strings.
func findProviders(t *testing.T, n *tapestry.Node, content cid.Cid) (all []string) {
	t.Helper()
	for info := range n.Routing().FindProvidersAsync(t.Context(), content, 0) {
		all = append(all, info.String())
	}
	slices.Sort(all)
	return all
}

func providerStrings(infos ...peer.AddrInfo) (all []string) {
	for _, info := range infos {
		all = append(all, info.String())
	}
	slices.Sort(all)
	return all
}

// Records that a delegated provider submits are published under the provider's own peer ID. Other
// nodes find the provider and its addresses until the records expire.
func TestGuestLifecycle(t *testing.T) {
	t.Parallel()
	for _, mode := range []tapestry.Mode{tapestry.ModeServer, tapestry.ModeClient} {
		t.Run(mode.String(), func(t *testing.T) {
			t.Parallel()
			testGuestLifecycle(t, mode)
		})
	}
}

func testGuestLifecycle(t *testing.T, mode tapestry.Mode) {
	synctest.Test(t, func(t *testing.T) {
		store := dssync.MutexWrap(datastore.NewMapDatastore())
		nodes := newOverlay(t, 5, tapestry.WithDatastore(store), tapestry.WithGuests(40), tapestry.WithMode(mode))
		agent, other := nodes[4], nodes[1]
		s := serve(t, agent, delegated.Config{})
		one, first := newGuest(t, s, 1, "/ip4/203.0.113.5/tcp/4001")
		two, second := newGuest(t, s, 2, "/ip4/203.0.113.6/tcp/4001")
		shared, alone := cidOf(t, "shared"), cidOf(t, "alone")
		if ttl, err := one.provide([]cid.Cid{shared, alone}, time.Hour); err != nil || ttl <= 59*time.Minute || ttl > time.Hour {
			t.Fatalf("for %v, error %v", ttl, err)
		}
		if _, err := two.provide([]cid.Cid{shared}, 24*time.Hour); err != nil {
			t.Fatal(err)
		}
		if got := findProviders(t, other, alone); !slices.Equal(got, providerStrings(first)) {
			t.Errorf("found %v", got)
		}
		if got := findProviders(t, other, shared); !slices.Equal(got, providerStrings(first, second)) {
			t.Errorf("found %v", got)
		}
		if info, err := other.Routing().FindPeer(t.Context(), first.ID); err != nil || info.String() != first.String() {
			t.Errorf("peer %v, error %v", info, err)
		}
		// The node also provides the content itself. Withdrawing that must not affect the guest's record.
		if err := agent.Routing().Provide(t.Context(), alone, true); err != nil {
			t.Fatal(err)
		}
		if got := findProviders(t, other, alone); len(got) != 2 {
			t.Errorf("found %v", got)
		}
		if err := agent.Routing().Withdraw(t.Context(), alone); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Minute) // bubble: virtual time
		if got := findProviders(t, other, alone); !slices.Equal(got, providerStrings(first)) {
			t.Errorf("after the node withdrew its own record: %v", got)
		}
		time.Sleep(time.Hour) // bubble: the first guest's records expire
		if got := findProviders(t, other, alone); len(got) != 0 {
			t.Errorf("found an expired record: %v", got)
		}
		if got := findProviders(t, other, shared); !slices.Equal(got, providerStrings(second)) {
			t.Errorf("found %v", got)
		}
		if _, err := other.Routing().FindPeer(t.Context(), first.ID); !errors.Is(err, routing.ErrNotFound) {
			t.Errorf("expired guest: error %v", err)
		}
		if _, err := agent.Drain(t.Context()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Minute) // bubble: virtual time
		if got := findProviders(t, other, shared); len(got) != 0 {
			t.Errorf("a draining node still publishes for %v", got)
		}
	})
}

const providePath = "/routing/v1/providers/"

func TestGuestRecordsAreVerified(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := newOverlay(t, 2, tapestry.WithDatastore(dssync.MutexWrap(datastore.NewMapDatastore())), tapestry.WithGuests(40))
		s := serve(t, nodes[1], delegated.Config{})
		key := p2ptest.Key(77, 1)
		id, err := peer.IDFromPrivateKey(key)
		if err != nil {
			t.Fatal(err)
		}
		body := guest{s, key, peer.AddrInfo{ID: id}}.signedRequest([]cid.Cid{cidOf(t, "mine")}, 5*time.Minute)
		victim := peerOf(nodes[0]).String()
		for name, c := range map[string]struct {
			body   string
			status int
		}{
			"unmodified":     {body, http.StatusOK},
			"other peer ID":  {strings.Replace(body, id.String(), victim, 1), http.StatusForbidden},
			"other content":  {strings.Replace(body, cidOf(t, "mine").String(), cidOf(t, "yours").String(), 1), http.StatusForbidden},
			"bad signature":  {strings.Replace(body, `"Signature":"m`, `"Signature":"mAA`, 1), http.StatusForbidden},
			"unknown schema": {strings.Replace(body, `"Schema":"bitswap"`, `"Schema":"else"`, 1), http.StatusBadRequest},
			"garbage":        {"{", http.StatusBadRequest},
			"BOM":            {"\uFEFF" + body + "\r\n", http.StatusOK},
			"duplicate key":  {strings.Replace(body, "{", `{"Providers":[],`, 1), http.StatusBadRequest},
		} {
			if r := s.request("PUT", providePath, c.body); r.status != c.status {
				t.Errorf("%s: %d %s", name, r.status, r.body)
			}
		}
		time.Sleep(10 * time.Minute) // bubble: the signed record expires
		if r := s.request("PUT", providePath, body); r.status != http.StatusForbidden {
			t.Errorf("expired record: %d %s", r.status, r.body)
		}
		if r := serve(t, nodes[0], delegated.Config{}).request("PUT", providePath, body); r.status != http.StatusNotImplemented {
			t.Errorf("a node without guests: %d %s", r.status, r.body)
		}
	})
}

// One delegated provider may use a quarter of the node's capacity for guest records. Further
// records are rejected with status 503, but existing ones can still be renewed.
func TestGuestQuota(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := newOverlay(t, 2, tapestry.WithDatastore(dssync.MutexWrap(datastore.NewMapDatastore())), tapestry.WithGuests(8))
		s := serve(t, nodes[1], delegated.Config{})
		c, _ := newGuest(t, s, 1, "/ip4/203.0.113.5/tcp/4001")
		some := []cid.Cid{cidOf(t, "a"), cidOf(t, "b"), cidOf(t, "c")}
		if _, err := c.provide(some[:2], time.Hour); err != nil {
			t.Error(err)
		}
		if _, err := c.provide(some[2:], time.Hour); err == nil || !strings.Contains(err.Error(), "503") {
			t.Errorf("error %v", err)
		}
		if _, err := c.provide(some[:2], 2*time.Hour); err != nil {
			t.Errorf("renewed: %v", err)
		}
	})
}

// Lookups return a delegated provider's latest address, even for content that it published from an
// earlier address. Providers that have disconnected are omitted.
func TestGuestAddressIsCurrent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		network := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		nodes := nodetest.Overlay(t, network.Hosts(3, tapestry.HostOptions(tapestry.DefaultMaxLinks)), func(int) []tapestry.Option {
			return []tapestry.Option{tapestry.WithDatastore(dssync.MutexWrap(datastore.NewMapDatastore())), tapestry.WithGuests(40)}
		})
		s := serve(t, nodes[2], delegated.Config{})
		provides := func(h host.Host, content cid.Cid) {
			t.Helper()
			c := guestOn(s, h)
			if _, err := c.provide([]cid.Cid{content}, 24*time.Hour); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second) // bubble: virtual time
		}
		expect := func(when string, content cid.Cid, want ...peer.AddrInfo) {
			t.Helper()
			for _, requester := range []*tapestry.Node{nodes[1], nodes[2]} {
				if got := findProviders(t, requester, content); !slices.Equal(got, providerStrings(want...)) {
					t.Errorf("%s: found %v, want %v", when, got, want)
				}
			}
		}
		early, late := cidOf(t, "early"), cidOf(t, "late")
		first := network.Host()
		provides(first, early)
		expect("there", early, *host.InfoFromHost(first))
		time.Sleep(time.Hour) // bubble: virtual time
		expect("there for an hour", early, *host.InfoFromHost(first))
		if err := first.Close(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(20 * time.Second) // bubble: virtual time
		expect("gone", early)
		if _, err := nodes[1].Routing().FindPeer(t.Context(), first.ID()); err == nil {
			t.Error("FindPeer found a disconnected guest")
		}
		second := network.Again(3)
		provides(second, late)
		expect("back at another address", early, *host.InfoFromHost(second))
		expect("back at another address", late, *host.InfoFromHost(second))
	})
}

// A delegated provider that becomes unreachable is omitted from results within seconds, regardless
// of how many other providers are unreachable. It is listed again as soon as it publishes again,
// however long it was away.
func TestGuestLivenessWithManyUnreachableGuests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		unreachable := sizetest.Of(40, 150, 150)
		network := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		hosts := network.Hosts(2, tapestry.HostOptions(tapestry.DefaultMaxLinks))
		nodes := nodetest.Overlay(t, hosts, func(int) []tapestry.Option {
			return []tapestry.Option{tapestry.WithDatastore(dssync.MutexWrap(datastore.NewMapDatastore())), tapestry.WithGuests(2 * unreachable)}
		})
		s, there, h := serve(t, nodes[1], delegated.Config{Rate: -1}), cidOf(t, "there"), network.Host()
		provide := func(c guest, content cid.Cid) {
			t.Helper()
			if _, err := c.provide([]cid.Cid{content}, 24*time.Hour); err != nil {
				t.Fatal(err)
			}
		}
		c := guestOn(s, h)
		provide(c, there)
		for i := range unreachable {
			c, _ := newGuest(t, s, i, fmt.Sprintf("/ip4/203.0.113.%d/udp/%d/quic-v1", i%250+1, 4000+i))
			provide(c, cidOf(t, fmt.Sprint(i)))
		}
		expect := func(after time.Duration, want ...peer.AddrInfo) {
			t.Helper()
			time.Sleep(after) // bubble: virtual time
			if got := findProviders(t, nodes[0], there); !slices.Equal(got, providerStrings(want...)) {
				t.Errorf("found %v, want %v", got, want)
			}
		}
		expect(time.Minute, *host.InfoFromHost(h))
		for _, away := range []time.Duration{20 * time.Second, time.Hour} {
			network.Cut(1, 2)
			network.Cut(2, 1)
			if err := hosts[1].Network().ClosePeer(h.ID()); err != nil {
				t.Fatal(err)
			}
			expect(away)
			network.Heal(1, 2)
			network.Heal(2, 1)
			provide(c, there)
			for range 10 {
				expect(15*time.Second, *host.InfoFromHost(h))
			}
		}
	})
}

// A node withdraws the objects of a delegated provider that has been unreachable for some minutes,
// and republishes them when the provider returns. Otherwise a lookup that stops at the nearest
// server would return no provider, although others exist.
func TestGuestObjectsWithdrawnWhileUnreachable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		network := p2ptest.NewNet(t, p2ptest.Config{Seed: 1, Latency: func(a, b int) time.Duration {
			return time.Duration(2+max(a-b, b-a)) * time.Millisecond
		}})
		nodes := nodetest.Overlay(t, network.Hosts(3, tapestry.HostOptions(tapestry.DefaultMaxLinks)), func(int) []tapestry.Option {
			return []tapestry.Option{tapestry.WithDatastore(dssync.MutexWrap(datastore.NewMapDatastore())), tapestry.WithGuests(40)}
		})
		content := cidOf(t, "content")
		var guests []peer.AddrInfo
		for _, n := range nodes[1:] {
			h := network.Host()
			c := guestOn(serve(t, n, delegated.Config{}), h)
			if _, err := c.provide([]cid.Cid{content}, 24*time.Hour); err != nil {
				t.Fatal(err)
			}
			guests = append(guests, *host.InfoFromHost(h))
		}
		s := serve(t, nodes[0], delegated.Config{})
		expect := func(after time.Duration, nearest int, want ...peer.AddrInfo) {
			t.Helper()
			time.Sleep(after) // bubble: virtual time
			if got := findProviders(t, nodes[0], content); !slices.Equal(got, providerStrings(want...)) {
				t.Errorf("found %v, want %v", got, want)
			}
			if r := s.get("/tapestry/v1/objects/" + content.String() + "?limit=1"); r.status != http.StatusOK || !strings.Contains(r.body, guests[nearest].ID.String()) {
				t.Errorf("the nearest: %d %s", r.status, r.body)
			}
		}
		expect(time.Minute, 0, guests...)
		network.Cut(1, 3)
		network.Cut(3, 1)
		expect(5*time.Minute, 1, guests[1])
		network.Heal(1, 3)
		network.Heal(3, 1)
		expect(40*time.Second, 0, guests...)
	})
}

func TestFiltersSeeAGuestsProtocol(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := newOverlay(t, 2, tapestry.WithDatastore(dssync.MutexWrap(datastore.NewMapDatastore())), tapestry.WithGuests(40))
		g, _ := newGuest(t, serve(t, nodes[1], delegated.Config{}), 1, "/ip4/0.0.0.0/tcp/4001")
		content := cidOf(t, "content")
		if _, err := g.provide([]cid.Cid{content}, time.Hour); err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(nodes[1].Status().Conditions); !strings.Contains(got, "0.0.0.0") {
			t.Errorf("conditions of a guest without a real address: %s", got)
		}
		s, path := serve(t, nodes[0], delegated.Config{}), providePath+content.String()+"?filter-protocols="
		found, filtered, absent := s.get(path+"transport-bitswap"), s.get(path+"other"), s.get(providePath+cidOf(t, "absent").String())
		if !strings.Contains(found.body, `"Protocols":["transport-bitswap"]`) {
			t.Errorf("with its protocol: %s", found.body)
		}
		if got, want := filtered.header.Get("Cache-Control"), absent.header.Get("Cache-Control"); got != want || strings.Contains(filtered.body, `"ID"`) {
			t.Errorf("with another protocol: %s, cached as %q, want %q", filtered.body, got, want)
		}
		for accept, want := range map[string]string{
			"application/x-ndjson":                         "application/x-ndjson",
			"application/x-ndjson;q=0":                     "application/json",
			"application/x-ndjson;q=0.5, application/json": "application/json",
			"application/json;q=0.5, application/x-ndjson": "application/x-ndjson",
		} {
			if got := s.get(path, "Accept: "+accept).header.Get("Content-Type"); got != want {
				t.Errorf("Accept: %s gets %s", accept, got)
			}
		}
	})
}
