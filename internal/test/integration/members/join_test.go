package members_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
)

// Three new hosts that list each other as seeds form one overlay, although none is configured as
// the founder.
func TestJoinMutualSeedsFormOneOverlay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		network := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		o := &nodetest.Runtimes{T: t}
		var all []peer.AddrInfo
		for range 3 {
			h := network.Host()
			o.Add(h, p2p.Config{})
			all = append(all, *host.InfoFromHost(h))
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		joined := make(chan *env.Outcome)
		for i, n := range o.Nodes {
			others := slices.DeleteFunc(slices.Clone(all), func(a peer.AddrInfo) bool { return a.ID == o.Hosts[i].ID() })
			go func() {
				out, err := n.Join(ctx, others)
				if err != nil {
					t.Error(err)
				}
				joined <- out
			}()
		}
		for range o.Nodes {
			if out := <-joined; out.Status != env.OK {
				t.Errorf("join: %v %s", out.Status, out.Error)
			}
		}
		for i := range o.Nodes {
			if out := o.Publish(i, nodetest.Object(i)); out.Status != env.OK {
				t.Errorf("publish at %d: %v", i, out.Status)
			}
		}
		for i := range o.Nodes {
			for k := range o.Nodes {
				if out := o.Locate(i, nodetest.Object(k)); out.Status != env.OK {
					t.Errorf("object of node %d, located from node %d: %v", k, i, out.Status)
				}
			}
		}
	})
}

// coldStart starts a node on each host, with all others as its seeds. The joins begin 137 ms apart.
func coldStart(t *testing.T, hosts []host.Host, stores []datastore.Batching) (nodes []*tapestry.Node) {
	t.Helper()
	var all sync.WaitGroup
	for i, h := range hosts {
		n := nodetest.New(t, h, tapestry.WithDatastore(stores[i]))
		n.Handle("greeter", tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) { return []byte("hello"), nil }))
		nodes = append(nodes, n)
		others := slices.Delete(nodetest.Seeds(hosts...), i, i+1)
		all.Go(func() {
			sleep(time.Duration(i) * 137 * time.Millisecond)
			if err := n.Join(within(t, 20*time.Second), others...); err != nil {
				t.Errorf("host %d: %v", i, err)
			}
		})
	}
	all.Wait()
	return nodes
}

// All hosts of a cluster start at about the same time, so none of the seeds is a member yet. This
// happens twice: when the cluster is new, and after a power failure.
func TestJoinClusterColdStart(t *testing.T) {
	t.Parallel()
	for _, size := range []int{2, 5, 9, 16}[:sizetest.Of(3, 4, 4)] {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
				stores := make([]datastore.Batching, size)
				for i := range stores {
					stores[i] = dssync.MutexWrap(datastore.NewMapDatastore())
				}
				hosts := net.Hosts(size)
				nodes := coldStart(t, hosts, stores)
				object := func(i int) tapestry.GUID { return tapestry.GUIDFromBytes(fmt.Appendf(nil, "object %d", i)) }
				for i, n := range nodes {
					if err := n.PublishObject(t.Context(), object(i), "greeter"); err != nil {
						t.Errorf("host %d: %v", i, err)
					}
				}
				time.Sleep(time.Minute)
				for i := range hosts {
					net.Crash(i)
				}
				again := make([]host.Host, size)
				for i := range hosts {
					nodes[i].Close()
					hosts[i].Close()
					again[i] = net.Again(i)
				}
				nodes = coldStart(t, again, stores)
				time.Sleep(10 * time.Second)
				for i := range nodes {
					for k, from := range nodes {
						if _, err := from.RouteToObject(t.Context(), object(i), "greeter", nil); err != nil {
							t.Errorf("from host %d to the object of %d: %v", k, i, err)
						}
					}
				}
			})
		})
	}
}

// addressOf returns the HOST:PORT of a simulated host.
func addressOf(h host.Host) string {
	a := h.Addrs()[0]
	return a[0].Value() + ":" + a[1].Value()
}

func withSeeds(t *testing.T, seeds ...string) tapestry.Option {
	t.Helper()
	source, err := tapestry.ParseSeeds(seeds...)
	check(t, err)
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
			nodes = append(nodes, nodetest.New(t, hosts[i], tapestry.WithSeeds(source)))
		}
		var joins sync.WaitGroup
		for _, n := range nodes {
			joins.Go(func() {
				if err := n.Join(within(t, 30*time.Second)); err != nil {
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
		err := nodetest.New(t, hosts[0], withSeeds(t, addressOf(hosts[0]), addressOf(hosts[1]))).Join(t.Context())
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
		hosts := net.Hosts(4)
		store := dssync.MutexWrap(datastore.NewMapDatastore())
		start := func(i int, opts ...tapestry.Option) *tapestry.Node {
			n := nodetest.New(t, hosts[i], append(opts, tapestry.WithSecret(oldSecret), withSeeds(t, addressOf(hosts[0])))...)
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
				seed := addressOf(first)
				address := first.Addrs()[0]
				if c.withID {
					seed = address.String() + "/p2p/" + first.ID().String()
				}
				old := nodetest.Greeters(t, []host.Host{first}, c.before...)[0]
				join := func() (*tapestry.Node, error) {
					n := nodetest.New(t, net.Host(), append([]tapestry.Option{withSeeds(t, seed)}, c.before...)...)
					return n, n.Join(t.Context())
				}
				a, errA := join()
				_, errB := join()
				check(t, errors.Join(errA, errB, old.Close(), first.Close()))
				time.Sleep(5 * time.Minute)
				if w := a.Status().Warnings; len(w) != 1 || !strings.Contains(w[0], "a seed has disappeared") {
					t.Errorf("while the seed is down: %q", w)
				}
				fresh := nodetest.Greeters(t, []host.Host{net.Reinstall(0)}, c.after...)[0]
				time.Sleep(100 * time.Second)
				links := fresh.Status().Links
				warnings := fmt.Sprint(a.Status().Warnings)
				if (c.warning == "" && (links != 2 || warnings != "[]")) || (c.warning != "" && (links > 0 || !strings.Contains(warnings, c.warning))) {
					t.Errorf("the new seed has %d links; warnings: %s", links, warnings)
				}
				if _, err := join(); (err == nil) != (c.warning == "") || strings.Contains(fmt.Sprint(err), "UDP") {
					t.Errorf("a new node: %v", err)
				}
			})
		})
	}
}
