package stack_test

import (
	"bytes"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/boxo/ipns"
	"github.com/ipfs/go-datastore"
	leveldb "github.com/ipfs/go-ds-leveldb"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/formats"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// testdata/first-release is the state directory of a daemon of the first release (commit 925132a).
// The daemon published two files and 40 objects, and withdrew one object. The state also holds a
// neighbor, an IPNS record and a guest's signed provider record. Never regenerate the directory.
const (
	firstSeed  = 925132     // seed of the host's key
	firstWhen  = 1797775900 // Unix time soon after the daemon stopped, before the guest expires
	firstName  = "k51qzi5uqu5dk0akjt2ll2wtahm29twq40963zhsqr754au7cjyb1fvonp3dwf"
	firstGuest = "12D3KooWL9TN9WMhXwVsLBCuKvtA1QA1SRmsrGpAWNtkpHBgbQnr"
)

// A node starts from the state of the first release, and a second node finds everything in that
// state.
func TestDatastoreOfFirstReleaseIsRestored(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(filepath.Join("testdata", "first-release", "datastore"))); err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(time.Unix(firstWhen, 0)))
		store, err := leveldb.NewDatastore(dir, nil)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			store.Close()
			time.Sleep(2 * time.Second) // wait for a goleveldb goroutine that outlives Close
		})
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: firstSeed})
		again, other := net.Host(), net.Host()
		nodes := nodetest.Overlay(t, []host.Host{other, again}, nodetest.OnlyAt(1, tapestry.WithDatastore(store), tapestry.WithGuests(1000)))
		slices.Reverse(nodes)
		time.Sleep(5 * time.Minute)
		if s := nodes[0].Status(); s.Resume.Left != 0 || s.Resume.Done != 42 {
			t.Errorf("after the restart: %+v", s.Resume)
		}
		checkPublished(t, nodes[0], nodes[1])
		name, err := ipns.NameFromString(firstName)
		if err != nil {
			t.Fatal(err)
		}
		if v, err := nodes[1].Routing().GetValue(t.Context(), string(name.RoutingKey())); err != nil || len(v) == 0 {
			t.Errorf("the IPNS record: %x, %v", v, err)
		}
		guest, err := peer.Decode(firstGuest)
		if err != nil {
			t.Fatal(err)
		}
		if info, err := nodes[1].Routing().FindPeer(t.Context(), guest); err != nil || len(info.Addrs) == 0 {
			t.Errorf("the guest: %v, %v", info, err)
		}
	})
}

// checkPublished checks that other locates every object that n publishes.
func checkPublished(t *testing.T, n, other *tapestry.Node) {
	t.Helper()
	apps := map[tapestry.AppID]int{}
	for g, app := range n.Published() {
		apps[app]++
		found := 0
		for r, err := range other.LocateObject(t.Context(), g, app) {
			if err != nil || r.ID != n.ID() {
				t.Errorf("%s of %s is at %v, %v", g, app, r.ID, err)
			}
			found++
		}
		if found != 1 {
			t.Errorf("%s of %s: %d servers", g, app, found)
		}
	}
	if want := map[tapestry.AppID]int{"content": 2, "songs": 40, "providers": 1}; !maps.Equal(apps, want) {
		t.Errorf("published: %v, want %v", apps, want)
	}
}

// New refuses a datastore whose format stamp is from a later version, and leaves the stamp
// unchanged.
func TestDatastoreOfNewerVersionIsRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, store := p2ptest.NewNet(t, p2ptest.Config{}).Host(), nodetest.NewDisk()
		at := datastore.NewKey("/tapestry/" + tapestry.DefaultNetwork + "/" + tapestry.NodeIDFromPeer(h.ID()).String() + "/formats")
		stamp := []byte(`{"formats":{"guests":1,"neighbors":1,"values":2},"program":"tapestry v9.1.0"}`)
		if err := store.Put(t.Context(), at, stamp); err != nil {
			t.Fatal(err)
		}
		n, err := tapestry.New(h, tapestry.WithDatastore(store))
		if !errors.Is(err, formats.ErrNewer) || !errors.Is(err, tapestry.ErrDatastore) || !strings.Contains(err.Error(), "run tapestry v9.1.0 or a newer one") {
			t.Errorf("%v, %v", n, err)
		}
		if after, err := store.Get(t.Context(), at); err != nil || !bytes.Equal(after, stamp) {
			t.Errorf("format stamp changed to %q, %v", after, err)
		}
	})
}
