package join_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// addressOf returns the HOST:PORT of a simulated host.
func addressOf(h host.Host) string {
	a := h.Addrs()[0]
	return a[0].Value() + ":" + a[1].Value()
}

func withSeeds(t *testing.T, seeds ...string) tapestry.Option {
	t.Helper()
	source, err := tapestry.ParseSeeds(seeds...)
	if err != nil {
		t.Fatal(err)
	}
	return tapestry.WithSeeds(source)
}

// nameOf is a Resolver for which every name has the addresses of the given hosts.
type nameOf []host.Host

func (hosts nameOf) Resolve(context.Context, multiaddr.Multiaddr) (all []multiaddr.Multiaddr, err error) {
	for _, h := range hosts {
		all = append(all, h.Addrs()[0][:1])
	}
	return all, nil
}

// Nodes that start together with one name for all of them, as in a headless Kubernetes service,
// form one overlay although some addresses are dead.
func TestSeedNameWithManyAddresses(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1, QUIC: true})
		hosts := net.Hosts(7)
		net.Crash(0)
		net.Crash(3)
		source := tapestry.SeedAddrs{Addrs: []multiaddr.Multiaddr{multiaddr.StringCast("/dns/all.example/udp/8000/quic-v1")}, Resolver: nameOf(hosts)}
		var nodes []*tapestry.Node
		for _, i := range []int{1, 2, 4, 5, 6} {
			nodes = append(nodes, newNode(t, hosts[i], tapestry.WithSeeds(source)))
		}
		var joins sync.WaitGroup
		for _, n := range nodes {
			joins.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
				defer cancel()
				if err := n.Join(ctx); err != nil {
					t.Error(err)
				}
			})
		}
		joins.Wait()
		if list, err := nodes[0].Nodes(t.Context(), tapestry.Everybody); err != nil || len(list.Nodes) != len(nodes) {
			t.Errorf("%d nodes: %v", len(list.Nodes), err)
		}
	})
}

// A node may be running at an address that does not respond, so starting an overlay could split it.
func TestSilentSeedAddressPreventsNewOverlay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		hosts := net.Hosts(2)
		net.Crash(1)
		err := newNode(t, hosts[0], withSeeds(t, addressOf(hosts[0]), addressOf(hosts[1]))).Join(t.Context())
		if err == nil || !strings.Contains(err.Error(), addressOf(hosts[1])+": no answer") {
			t.Error(err)
		}
	})
}

// The seed is gone permanently, and the only other member restarts.
func TestMemberResumesPrivateOverlayWithoutSeed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		hosts, store := net.Hosts(4), dssync.MutexWrap(datastore.NewMapDatastore())
		start := func(i int, opts ...tapestry.Option) *tapestry.Node {
			n := newNode(t, hosts[i], append(opts, tapestry.WithSecret(oldSecret), withSeeds(t, addressOf(hosts[0])))...)
			for attempt := 1; ; attempt++ {
				if err := n.Join(t.Context()); err == nil {
					serveZeros(t, n, 10)
					return n
				} else if attempt == 3 {
					t.Fatalf("node %d: %v", i, err)
				}
			}
		}
		client := tapestry.WithMode(tapestry.ModeClient)
		nodes := []*tapestry.Node{start(0), start(1, tapestry.WithDatastore(store)), start(2, client), start(3, client)}
		time.Sleep(time.Minute)
		net.Crash(0)
		nodes[1].Close()
		time.Sleep(20 * time.Second)
		nodes[1] = start(1, tapestry.WithDatastore(store))
		time.Sleep(time.Minute)
		checkAllPairs(t, "after the restart", nodes[1:])
	})
}

// A seed is reinstalled at its address with a new key, and starts an overlay of its own.
func TestReinstalledSeed(t *testing.T) {
	t.Parallel()
	secret := []tapestry.Option{tapestry.WithSecret(oldSecret)}
	for name, c := range map[string]struct {
		withID        bool
		before, after []tapestry.Option
		warning       string // empty if the overlays merge
	}{
		"address":             {},
		"peer ID and secret":  {withID: true, before: secret, after: secret},
		"peer ID":             {withID: true, warning: "if it has a new key"},
		"address, new secret": {before: secret, after: []tapestry.Option{tapestry.WithSecret(newSecret)}, warning: "different secret"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
				first := net.Host()
				seed, address := addressOf(first), first.Addrs()[0]
				if c.withID {
					seed = address.String() + "/p2p/" + first.ID().String()
				}
				old := nodetest.Greeters(t, []host.Host{first}, c.before...)[0]
				join := func() (*tapestry.Node, error) {
					n := newNode(t, net.Host(), append([]tapestry.Option{withSeeds(t, seed)}, c.before...)...)
					return n, n.Join(t.Context())
				}
				a, errA := join()
				_, errB := join()
				if err := errors.Join(errA, errB, old.Close(), first.Close()); err != nil {
					t.Fatal(err)
				}
				time.Sleep(5 * time.Minute)
				if w := a.Status().Warnings; len(w) != 1 || !strings.Contains(w[0], "a seed has disappeared") {
					t.Errorf("while the seed is down: %q", w)
				}
				fresh := nodetest.Greeters(t, []host.Host{net.Reinstall(0)}, c.after...)[0]
				time.Sleep(100 * time.Second)
				links, warnings := fresh.Status().Links, fmt.Sprint(a.Status().Warnings)
				if c.warning == "" && (links != 2 || warnings != "[]") || c.warning != "" && (links > 0 || !strings.Contains(warnings, c.warning)) {
					t.Errorf("the new seed has %d links; warnings: %s", links, warnings)
				}
				if _, err := join(); (err == nil) != (c.warning == "") || strings.Contains(fmt.Sprint(err), "UDP") {
					t.Errorf("a new node: %v", err)
				}
			})
		})
	}
}
