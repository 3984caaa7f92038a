package tapestry_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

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
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// ipnsRecord returns an IPNS record that is signed with test key number key, and its routing key.
func ipnsRecord(t testing.TB, key int, sequence uint64) (name string, rec []byte) {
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

// Every node reads the newest valid record of a name. Older, malformed and wrongly signed records
// are rejected.
func TestValueNewestRecordWins(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Settled(t, 8)
		name, first := ipnsRecord(t, 1, 1)
		_, second := ipnsRecord(t, 1, 2)
		_, others := ipnsRecord(t, 2, 9)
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
		for what, value := range map[string][]byte{"the first again": first, "wrong signer": others, "garbage": []byte("x"), "nothing": nil, "too large": make([]byte, 13<<10)} {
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

// Missing values and unsupported namespaces return the errors that libp2p's routing interface
// specifies.
func TestValueMissingOrUnsupported(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.Settled(t, 3)[0].Routing()
		name, rec := ipnsRecord(t, 1, 1)
		if _, err := r.GetValue(t.Context(), name); !errors.Is(err, routing.ErrNotFound) {
			t.Errorf("missing value: %v", err)
		}
		found, err := r.SearchValue(t.Context(), name)
		if err != nil {
			t.Fatal(err)
		}
		if v, ok := <-found; ok {
			t.Errorf("missing value: %x", v)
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
			t.Errorf("offline: %v", err)
		}
		if got, err := r.GetValue(t.Context(), name, routing.Offline); err != nil || !bytes.Equal(got, rec) {
			t.Errorf("offline: %x, %v", got, err)
		}
	})
}

// When all roots of a value crash at the same time, their successors still serve the value.
func TestValueSurvivesLossOfAllRoots(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Settled(t, 14)
		name, rec := ipnsRecord(t, 1, 1)
		if err := nodes[0].Routing().PutValue(t.Context(), name, rec); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second) // let the roots replicate the value to their successors
		with := 0
		for _, n := range nodes {
			if v := n.Status().Values; v.Count == 1 && v.Bytes == len(name)+len(rec) {
				with++
			}
		}
		if with < 3 || with > 12 {
			t.Errorf("%d nodes store the value, want the roots and two successors of each", with)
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
		time.Sleep(2 * time.Minute)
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

// A value is handed over to joining nodes that become its roots, and survives the shutdown of the
// former roots.
func TestValueMovesToNewRoots(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		network := p2ptest.NewNet(t, p2ptest.Config{Seed: 3})
		var nodes []*tapestry.Node
		var seeds []peer.AddrInfo
		join := func(count int) {
			t.Helper()
			for range count {
				h := network.Host(tapestry.HostOptions(tapestry.DefaultMaxLinks))
				n := nodetest.New(t, h)
				if err := nodetest.JoinAndWait(t.Context(), n, seeds...); err != nil {
					t.Fatal(err)
				}
				seeds, nodes = []peer.AddrInfo{*host.InfoFromHost(h)}, append(nodes, n)
			}
		}
		join(2)
		name, rec := ipnsRecord(t, 1, 1)
		if err := nodes[0].Routing().PutValue(t.Context(), name, rec); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		join(10)
		time.Sleep(90 * time.Second)
		if with := tapestry.RootsWith(nodes[5], name); with != tapestry.DefaultRoots {
			t.Errorf("%d roots store the value, want all", with)
		}
		for _, n := range nodes[:2] {
			if err := n.Close(); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(2 * time.Minute)
		if got, err := nodes[11].Routing().GetValue(t.Context(), name); err != nil || !bytes.Equal(got, rec) {
			t.Errorf("%x, %v", got, err)
		}
	})
}

// A node with a datastore restores its values after a restart, even if it is the only node.
func TestValueIsPersisted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		disk := dsync.MutexWrap(datastore.NewMapDatastore())
		network := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		name, rec := ipnsRecord(t, 1, 1)
		for run := range 2 {
			var h host.Host
			if run == 0 {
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
			if run == 0 {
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

// PutValue returns ErrNotSupported on a node without validators.
func TestValueNeedsValidator(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.Settled(t, 2, tapestry.WithValidator(record.NamespacedValidator{}))[0].Routing()
		name, rec := ipnsRecord(t, 1, 1)
		if err := r.PutValue(t.Context(), name, rec); !errors.Is(err, routing.ErrNotSupported) {
			t.Errorf("error %v", err)
		}
	})
}

// unordered ranks all values equally.
type unordered struct{}

func (unordered) Validate(string, []byte) error        { return nil }
func (unordered) Select(string, [][]byte) (int, error) { return 0, nil }

func TestLaterPutWinsTie(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay(tapestry.WithValidator(record.NamespacedValidator{"kv": unordered{}}))
		defer o.Close()
		var nodes []*tapestry.Node
		for range 6 {
			nodes = append(nodes, o.Add(""))
		}
		for i, letter := range "cbcaba" {
			want := strings.Repeat(string(letter), 2000)
			o.Kill(nodes[i]) // It returns with the previous value.
			time.Sleep(30 * time.Second)
			if err := nodes[(i+1)%6].Routing().PutValue(t.Context(), "/kv/k", []byte(want)); err != nil {
				t.Fatal(err)
			}
			nodes[i] = o.Restart(nodes[i])
			for _, n := range nodes {
				if got, err := n.Routing().GetValue(t.Context(), "/kv/k"); string(got) != want {
					t.Fatalf("put %d: got %.1s, %v, want %c", i, got, err, letter)
				}
			}
		}
	})
}

// anyValue accepts all values, and prefers the first.
type anyValue struct{}

func (anyValue) Validate(string, []byte) error        { return nil }
func (anyValue) Select(string, [][]byte) (int, error) { return 0, nil }

func TestValueOptionsOfKadDHT(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		all := routingOverlay(t, net, 8, tapestry.WithNamespacedValidator("app", anyValue{}))
		name, record := ipnsRecord(t, 1, 1)
		if err := errors.Join(all[0].PutValue(t.Context(), "/app/key", []byte("value")), all[0].PutValue(t.Context(), name, record)); err != nil {
			t.Fatal(err)
		}
		if got, err := all[1].GetValue(t.Context(), "/app/key", routing.Expired); string(got) != "value" {
			t.Errorf("with Expired: %q, %v", got, err)
		}
		if _, err := all[1].GetValue(t.Context(), "/app/other", routing.Expired); !errors.Is(err, routing.ErrNotFound) || !errors.Is(err, routing.ErrNotSupported) {
			t.Errorf("no value, with Expired: %v", err)
		}
		for _, name := range []string{"", "merge", "a/b"} {
			if _, err := tapestry.NewRouting(net.Host(), tapestry.WithNamespacedValidator(name, anyValue{})); !errors.Is(err, tapestry.ErrOption) {
				t.Errorf("validator for %q: %v", name, err)
			}
		}

		// Only a read that wants all four roots waits for one that has crashed.
		roots := tapestry.RootsOf(all[0].Node(), "/app/key")
		isRoot := func(times int) func(*tapestry.Routing) bool {
			return func(r *tapestry.Routing) bool {
				return len(slices.DeleteFunc(slices.Clone(roots), func(id tapestry.ID) bool { return id != r.Node().ID() })) == times
			}
		}
		reader := all[slices.IndexFunc(all, isRoot(0))]
		net.Crash(slices.IndexFunc(all, isRoot(1)))
		for _, quorum := range []int{0, 1, 3, 16} {
			began := time.Now()
			got, err := reader.GetValue(t.Context(), "/app/key", tapestry.Quorum(quorum))
			if took := time.Since(began); string(got) != "value" || (took > 200*time.Millisecond) != (quorum > 3) {
				t.Errorf("quorum %d: %q, %v after %v", quorum, got, err, took)
			}
		}
	})
}

// The reader is a root, and so has a part of each result without any reply.
func TestPartialResultsReportTheTimeout(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		all := routingOverlay(t, net, 8, tapestry.WithNamespacedValidator("app", anyValue{}))
		noError(t, all[0].PutValue(t.Context(), "/app/key", []byte("value")))
		pass(time.Minute)
		roots := tapestry.RootsOf(all[0].Node(), "/app/key")
		i := slices.IndexFunc(all, func(r *tapestry.Routing) bool { return r.Node().ID() == roots[0] })
		read := func(want error) {
			ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
			defer cancel()
			if got, err := all[i].GetValue(ctx, "/app/key"); string(got) != "value" || !errors.Is(err, want) {
				t.Errorf("GetValue: %q, %v; want %v", got, err, want)
			}
			ctx, cancel = context.WithTimeout(t.Context(), 200*time.Millisecond)
			defer cancel()
			if got, err := all[i].GetClosestPeers(ctx, string(all[i].Host().ID())); len(got) == 0 || !errors.Is(err, want) {
				deadline, _ := ctx.Deadline()
				t.Errorf("GetClosestPeers: %v, %v with %v left; want %v", got, err, time.Until(deadline), want)
			}
		}
		read(nil)
		net.Partition(i)
		read(context.DeadlineExceeded)
	})
}
