package tapestry_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"

	"github.com/ipfs/boxo/ipns"
	"github.com/ipfs/boxo/path"
	"github.com/ipfs/go-cid"
	"github.com/ipfs/go-datastore"
	dsync "github.com/ipfs/go-datastore/sync"
	record "github.com/libp2p/go-libp2p-record"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/routing"
	"github.com/multiformats/go-multihash"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

// naming is an IPNS record of the owner of a key, and the name under which it is put.
func naming(t testing.TB, key int, sequence uint64) (name string, rec []byte) {
	t.Helper()
	owner := p2ptest.Key(7, key)
	id, err := peer.IDFromPrivateKey(owner)
	if err != nil {
		t.Fatal(err)
	}
	m, err := multihash.Sum(fmt.Appendf(nil, "%d", sequence), multihash.SHA2_256, -1)
	if err != nil {
		t.Fatal(err)
	}
	r, err := ipns.NewRecord(owner, path.FromCid(cid.NewCidV1(cid.Raw, m)), sequence, time.Now().Add(24*time.Hour), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	if rec, err = ipns.MarshalRecord(r); err != nil {
		t.Fatal(err)
	}
	return string(ipns.NameFromPeer(id).RoutingKey()), rec
}

// The newest good record of a name is what everybody gets, and nothing replaces it that is older,
// bad or another's.
func TestTheNewestValueWins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Settled(t, 8)
		name, first := naming(t, 1, 1)
		_, second := naming(t, 1, 2)
		_, others := naming(t, 2, 9)
		at := func(i int) *tapestry.Routing { return nodes[i].Routing() }
		get := func(i int) []byte {
			t.Helper()
			v, err := at(i).GetValue(t.Context(), name)
			if err != nil {
				t.Fatalf("node %d: %v", i, err)
			}
			return v
		}
		if err := at(0).PutValue(t.Context(), name, first); err != nil {
			t.Fatal(err)
		}
		if got := get(5); !bytes.Equal(got, first) {
			t.Errorf("got %x, want the first", got)
		}
		if err := at(3).PutValue(t.Context(), name, second); err != nil {
			t.Fatal(err)
		}
		for i := range nodes {
			if got := get(i); !bytes.Equal(got, second) {
				t.Errorf("node %d got %x, want the second", i, got)
			}
		}
		for what, value := range map[string][]byte{"the first again": first, "another's": others, "garbage": []byte("x"), "nothing": nil, "much": make([]byte, 13<<10)} {
			if err := at(4).PutValue(t.Context(), name, value); !errors.Is(err, tapestry.ErrInvalid) {
				t.Errorf("%s: %v", what, err)
			}
		}
		if err := at(6).PutValue(t.Context(), name, second); err != nil {
			t.Errorf("the second again: %v", err)
		}
		found, err := at(7).SearchValue(t.Context(), name)
		if err != nil {
			t.Fatal(err)
		}
		var all [][]byte
		for v := range found {
			all = append(all, v)
		}
		if len(all) == 0 || !bytes.Equal(all[len(all)-1], second) {
			t.Errorf("searching found %d values", len(all))
		}
	})
}

// What there is not, or is not kept, is said as libp2p wants it said.
func TestValuesThatThereAreNot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.Settled(t, 3)[0].Routing()
		name, rec := naming(t, 1, 1)
		if _, err := r.GetValue(t.Context(), name); !errors.Is(err, routing.ErrNotFound) {
			t.Errorf("nobody's: %v", err)
		}
		found, err := r.SearchValue(t.Context(), name)
		if err != nil {
			t.Fatal(err)
		}
		if v, ok := <-found; ok {
			t.Errorf("nobody's: %x", v)
		}
		for _, key := range []string{"/else/x", "x", ""} {
			if err := r.PutValue(t.Context(), key, rec); !errors.Is(err, routing.ErrNotSupported) {
				t.Errorf("%q: %v", key, err)
			}
			if _, err := r.GetValue(t.Context(), key); !errors.Is(err, routing.ErrNotSupported) {
				t.Errorf("%q: %v", key, err)
			}
			if _, err := r.SearchValue(t.Context(), key); !errors.Is(err, routing.ErrNotSupported) {
				t.Errorf("%q: %v", key, err)
			}
		}
		if err := r.PutValue(t.Context(), name, rec, routing.Offline); err != nil {
			t.Errorf("here alone: %v", err)
		}
		if got, err := r.GetValue(t.Context(), name, routing.Offline); err != nil || !bytes.Equal(got, rec) {
			t.Errorf("here alone: %x, %v", got, err)
		}
	})
}

// When all roots of a value crash at once, those that come after them have it.
func TestValuesOutliveTheirRoots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Settled(t, 14)
		name, rec := naming(t, 1, 1)
		if err := nodes[0].Routing().PutValue(t.Context(), name, rec); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second) // bubble: the heirs are given it
		with := 0
		for _, n := range nodes {
			if v := n.Status().Values; v.Count == 1 && v.Bytes == len(name)+len(rec) {
				with++
			}
		}
		if with < 3 || with > 12 {
			t.Errorf("%d nodes have it, want roots and two heirs of each", with)
		}
		var crashed []*tapestry.Node
		for _, n := range nodes {
			if slices.Contains(tapestry.RootsOf(nodes[0], name), n.ID()) {
				crashed = append(crashed, n)
			}
		}
		if len(crashed) == 0 || len(crashed) > 4 {
			t.Fatalf("%d roots", len(crashed))
		}
		for _, n := range crashed {
			if err := n.Close(); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(2 * time.Minute) // bubble: that of the test
		for i, n := range nodes {
			if slices.Contains(crashed, n) {
				continue
			}
			if got, err := n.Routing().GetValue(t.Context(), name); err != nil || !bytes.Equal(got, rec) {
				t.Errorf("node %d: %x, %v", i, got, err)
			}
		}
	})
}

// A value moves to those that become its roots, and stays when the former ones are no more.
func TestValuesMoveToNewRoots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := p2ptest.NewNet(t, p2ptest.Config{Seed: 3})
		var nodes []*tapestry.Node
		var seeds []peer.AddrInfo
		join := func(count int) {
			t.Helper()
			for range count {
				h := network.Host(tapestry.HostOptions(tapestry.DefaultMaxLinks))
				n, err := tapestry.New(h)
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { n.Close() })
				if err := nodetest.JoinAndWait(t.Context(), n, seeds...); err != nil {
					t.Fatal(err)
				}
				seeds, nodes = []peer.AddrInfo{*host.InfoFromHost(h)}, append(nodes, n)
			}
		}
		join(2)
		name, rec := naming(t, 1, 1)
		if err := nodes[0].Routing().PutValue(t.Context(), name, rec); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second) // bubble: that of the test
		join(10)
		time.Sleep(90 * time.Second) // bubble: that of the test
		if with := tapestry.RootsWith(nodes[5], name); with != tapestry.DefaultRoots {
			t.Errorf("%d roots have it", with)
		}
		for _, n := range nodes[:2] {
			if err := n.Close(); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(2 * time.Minute) // bubble: that of the test
		if got, err := nodes[11].Routing().GetValue(t.Context(), name); err != nil || !bytes.Equal(got, rec) {
			t.Errorf("%x, %v", got, err)
		}
	})
}

// With a datastore a value is there again when the node is, even if it was the only one.
func TestValuesAreWrittenDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := dsync.MutexWrap(datastore.NewMapDatastore())
		network := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		name, rec := naming(t, 1, 1)
		for life := range 2 {
			var h host.Host
			if life == 0 {
				h = network.Host(tapestry.HostOptions(tapestry.DefaultMaxLinks))
			} else {
				h = network.Again(0, tapestry.HostOptions(tapestry.DefaultMaxLinks))
			}
			n, err := tapestry.New(h, tapestry.WithDatastore(disk))
			if err != nil {
				t.Fatal(err)
			}
			if err := nodetest.JoinAndWait(t.Context(), n); err != nil {
				t.Fatal(err)
			}
			if life == 0 {
				err = n.Routing().PutValue(t.Context(), name, rec)
			} else {
				var got []byte
				if got, err = n.Routing().GetValue(t.Context(), name); err == nil && !bytes.Equal(got, rec) {
					t.Errorf("got %x", got)
				}
			}
			if err := errors.Join(err, n.Close(), h.Close()); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// A node without validators keeps nothing, and says so.
func TestNodesWithoutValidators(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.Settled(t, 2, tapestry.WithValidator(record.NamespacedValidator{}))[0].Routing()
		name, rec := naming(t, 1, 1)
		if err := r.PutValue(t.Context(), name, rec); !errors.Is(err, routing.ErrNotSupported) {
			t.Errorf("error %v", err)
		}
	})
}
