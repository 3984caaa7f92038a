package integration_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"
	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/control"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/aggregate"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

func runtimeIDs(o *nodetest.Runtimes) (ids []idspace.ID) {
	for _, n := range o.Nodes {
		ids = append(ids, n.ID())
	}
	return ids
}

// checkPath checks that a message took at most five hops, got closer to its key with each hop, and
// ended at the key's true root.
func checkPath(o *nodetest.Runtimes, key idspace.ID, path []idspace.ID) {
	o.T.Helper()
	if len(path) == 0 || len(path)-1 > 5 {
		o.T.Errorf("path of %d hops to %s", len(path)-1, key.Short())
		return
	}
	for i := 1; i < len(path); i++ {
		if !idspace.Hex.Closer(path[i], path[i-1], key) {
			o.T.Errorf("hop %d to %s does not come closer", i, key.Short())
		}
	}
	if want := surrogate.Root(idspace.Hex, runtimeIDs(o), key); path[len(path)-1] != want {
		o.T.Errorf("%s reached %s, its root is %s", key.Short(), path[len(path)-1].Short(), want.Short())
	}
}

// checkRoots checks that only true roots of g acknowledged its publish.
func checkRoots(o *nodetest.Runtimes, g idspace.ID, placed []idspace.ID) {
	o.T.Helper()
	trueRoots := map[idspace.ID]bool{}
	for salt := range 4 {
		trueRoots[surrogate.Root(idspace.Hex, runtimeIDs(o), idspace.Hex.Salted(g, salt, 4))] = true
	}
	for _, id := range placed {
		if !trueRoots[id] {
			o.T.Errorf("%s was placed at %s, which is none of its roots", g.Short(), id.Short())
		}
	}
}

// falseHoles lists the false holes: routing table slots that are empty although a matching node
// exists.
func falseHoles(o *nodetest.Runtimes) (all []string) {
	ids := runtimeIDs(o)
	for i, h := range o.Nodes {
		h.Inspect(func(core node.View) {
			for k, id := range ids {
				if core.Tables().Map.FillsHole(id) {
					all = append(all, fmt.Sprintf("node %d lacks %d", i, k))
				}
			}
		})
	}
	return all
}

// waitForFullTables waits, in real time, until no routing table has a false hole.
func waitForFullTables(o *nodetest.Runtimes, timeout time.Duration) {
	o.T.Helper()
	tick := time.NewTicker(200 * time.Millisecond)
	end := time.After(timeout) // bubble: the calling test's
	defer tick.Stop()
	for len(falseHoles(o)) > 0 {
		select {
		case <-tick.C:
		case <-end:
			o.T.Fatalf("false holes after %v: %v", timeout, falseHoles(o))
		}
	}
}

// dialsByReason counts the connections opened so far, by reason.
func dialsByReason(o *nodetest.Runtimes) map[string]uint64 {
	all := map[string]uint64{}
	for _, node := range o.Nodes {
		for what, n := range node.Status().DialsFor {
			all[what] += n
		}
	}
	return all
}

// maintenanceDials lists the dial reasons that are allowed while nodes only publish and look up.
// Beacons probe nodes that network coordinates predict to be nearer, and a record request follows
// when such a node becomes a neighbor. A self-probe is routed to the node's own ID.
var maintenanceDials = []string{"beacon", "record-request", "routed self-probe"}

// exercise publishes objects from random nodes, looks each up from several nodes, sends a message
// to each, and routes to random keys. None of these operations may open a connection.
func exercise(o *nodetest.Runtimes, seed, objects, requesters int) {
	o.T.Helper()
	exerciseWithAudits(o, seed, objects, requesters, 0)
}

// exerciseWithAudits is like exercise, but allows maxDials connections for iterative lookups.
func exerciseWithAudits(o *nodetest.Runtimes, seed, objects, requesters int, maxDials uint64) {
	o.T.Helper()
	rng := rand.New(rand.NewPCG(uint64(seed), 3))
	servers := make([]int, objects)
	before := dialsByReason(o)
	for i := range servers {
		servers[i] = rng.IntN(len(o.Nodes))
		out := o.Publish(servers[i], nodetest.Object(i))
		if out.Status != env.OK || len(out.Placed) < 3 {
			o.T.Fatalf("publish of object %d: %v, %d roots", i, out.Status, len(out.Placed))
		}
		checkRoots(o, nodetest.Object(i), out.Placed)
	}
	for i, server := range servers {
		for range requesters {
			out := o.Locate(rng.IntN(len(o.Nodes)), nodetest.Object(i))
			if out.Status != env.OK || out.Replicas[0].Server != o.Nodes[server].ID() {
				o.T.Errorf("locate of object %d: %v", i, out.Status)
			}
		}
		if out := o.Send(rng.IntN(len(o.Nodes)), nodetest.Object(i), true); out.Status != env.OK || string(out.Reply) != "ping" {
			o.T.Errorf("message to object %d: %v %s", i, out.Status, out.Error)
		}
		key := nodetest.Object(1_000_000 + i)
		if out := o.Send(rng.IntN(len(o.Nodes)), key, false); out.Status != env.OK {
			o.T.Errorf("message to the root of %s: %v", key.Short(), out.Status)
		} else {
			checkPath(o, key, out.Path)
		}
	}
	meanwhile := map[string]uint64{}
	for what, n := range dialsByReason(o) {
		n -= before[what]
		if n > 0 {
			meanwhile[what] = n
			if !slices.Contains(maintenanceDials, what) && (what != "routed locate" || n > maxDials) {
				o.T.Errorf("%d dials for %s", n, what)
			}
		}
	}
	o.T.Logf("%d nodes, %d objects, %d locates; dials meanwhile: %v", len(o.Nodes), objects, objects*requesters, meanwhile)
	if out := o.Locate(0, nodetest.Object(-1)); out.Status != env.Absent {
		o.T.Errorf("locate of an unpublished object: %v", out.Status)
	}
}

// simulated starts an overlay of size nodes on a simulated network.
func simulated(t *testing.T, size int, cfg p2p.Config) (*p2ptest.Net, *nodetest.Runtimes) {
	t.Helper()
	return simulatedOn(t, p2ptest.Config{}, size, cfg)
}

// simulatedOn is like simulated, with the given transport settings.
func simulatedOn(t *testing.T, network p2ptest.Config, size int, cfg p2p.Config) (*p2ptest.Net, *nodetest.Runtimes) {
	t.Helper()
	network.Seed = uint64(size)
	network.Latency = nodetest.RandomLatency(uint64(size), size)
	net := p2ptest.NewNet(t, network)
	o := &nodetest.Runtimes{T: t}
	for i := range size {
		o.Add(net.Host(nodetest.RuntimeHost()), cfg)
		o.Join(i)
	}
	return net, o
}

// A private overlay opens no connection for a request. An open one verifies its own position, and
// the root of about one key in 200, by querying nodes directly.
func TestOverlayOfManyHosts(t *testing.T) {
	t.Parallel()
	size := sizetest.Of(16, 32, 100)
	objects := 2 * size
	for name, maxDials := range map[string]int{"private": 0, "open": objects / 50} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				cfg := nodetest.NoSampling()
				cfg.Node.Trusting = name == "private"
				_, o := simulated(t, size, cfg)
				time.Sleep(time.Minute)
				exerciseWithAudits(o, size, objects, 3, uint64(maxDials))
				checkTables(o)
			})
		})
	}
}

func checkTables(o *nodetest.Runtimes) {
	o.T.Helper()
	if holes := falseHoles(o); len(holes) > 0 {
		o.T.Errorf("false holes: %v", holes)
	}
	for i := range o.Nodes {
		o.Nodes[i].Inspect(func(n node.View) {
			if err := n.Check(); err != nil {
				o.T.Error(err)
			}
		})
	}
}

func TestOverlayRespectsLinkLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cfg := nodetest.NoSampling()
		cfg.Node.Links.Cap = 40
		size := sizetest.Of(16, 32, 100)
		_, o := simulated(t, size, cfg)
		time.Sleep(time.Minute)
		objects := size / 2
		exerciseWithAudits(o, size, objects, 2, uint64(objects/50)) // The overlay is open.
		most := 0
		for _, n := range o.Nodes {
			s := n.Status()
			most = max(most, s.Node.LinksMost)
		}
		t.Logf("most links of a node at any time: %d", most)
		if most > 40 {
			t.Errorf("a node had %d links, the cap is 40", most)
		}
	})
}

func TestOverlayOfFewHosts(t *testing.T) {
	t.Parallel()
	for size := 1; size <= 3; size++ {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, o := simulated(t, size, p2p.Config{})
				time.Sleep(time.Second)
				exercise(o, size, 10, 2)
				last := size - 1
				o.Publish(last, nodetest.Object(500))
				if out := o.Unpublish(last, nodetest.Object(500)); out.Status != env.OK {
					t.Errorf("unpublish: %v", out.Status)
				}
				if out := o.Locate(0, nodetest.Object(500)); out.Status != env.Absent {
					t.Errorf("locate after unpublish: %v", out.Status)
				}
				if out := o.Do(last, func(c env.Call, _ mono.Time) env.Local { return &env.LeaveRequest{Call: c} }); out.Status != env.OK {
					t.Errorf("leave: %v", out.Status)
				}
			})
		})
	}
}

// This test runs in real time, so its timeouts are long enough for an overloaded computer. The
// overlay is private, because an open one dials witnesses whenever replies are slow.
func TestOverlayOnLoopbackTCP(t *testing.T) {
	ostest.SkipInWine(t, "the error of Windows for a connection that is reset before it is accepted")
	t.Parallel()
	const timeout = time.Hour
	size := sizetest.Of(8, 16, 100)
	o := &nodetest.Runtimes{T: t, ExtraTimeout: timeout}
	cfg := nodetest.NoSampling()
	cfg.Node.Trusting = true
	for i := range size {
		o.Add(p2ptest.Loopback(t, uint64(i), 1, nodetest.RuntimeHost())[0], cfg)
		o.Join(i)
	}
	waitForFullTables(o, timeout)
	exercise(o, 1, size/2, 2)

	// A node that trusts nobody also asks witnesses.
	o.Add(p2ptest.Loopback(t, uint64(size), 1, nodetest.RuntimeHost())[0], nodetest.NoSampling())
	o.Join(size)
	waitForFullTables(o, timeout)
	for object, want := range map[int]env.Status{0: env.OK, -1: env.Absent} {
		if out := o.Locate(size, nodetest.Object(object)); out.Status != want {
			t.Errorf("locate of object %d: %v, want %v", object, out.Status, want)
		}
	}
}

// Two overlays with different network names share hosts. Neither may see the other's objects or
// nodes.
func TestNetworksOnSharedHostsAreIsolated(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 5})
		red := &nodetest.Runtimes{T: t}
		blue := &nodetest.Runtimes{T: t}
		for i := range 3 {
			h := net.Host(nodetest.RuntimeHost())
			red.Add(h, p2p.Config{Network: "red"})
			red.Join(i)
			if i > 0 { // the first host runs only the red network
				blue.Add(h, p2p.Config{Network: "blue"})
				blue.Join(i - 1)
			}
		}
		time.Sleep(time.Minute)
		red.Publish(1, nodetest.Object(1))
		if out := blue.Locate(0, nodetest.Object(1)); out.Status != env.Absent {
			t.Errorf("blue finds what red has published: %v", out.Status)
		}
		for _, n := range blue.Nodes {
			s := n.Status()
			if len(s.Node.Neighbors) != 1 || s.Known != 1 {
				t.Errorf("blue node: %d neighbors, %d known nodes, want 1 and 1", len(s.Node.Neighbors), s.Known)
			}
		}
	})
}

// A quarter of the hosts crash. Objects that still have a live server are found throughout. Only
// its neighbors detect a server's death, so lookups may return a dead server first until its
// pointers expire, but not afterwards.
func TestLocateAfterServerCrashes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net, o := simulated(t, 24, nodetest.NoSampling())
		time.Sleep(30 * time.Second)
		for i := range 24 {
			o.Publish(i, nodetest.Object(i))
			o.Publish((i+1)%24, nodetest.Object(i))
		}
		dead := map[idspace.ID]bool{}
		for i := 1; i < 24; i += 4 {
			net.Crash(i)
			dead[o.Nodes[i].ID()] = true
		}
		found := func(when string) (stale int) {
			for i := range 24 {
				out := o.Locate(2, nodetest.Object(i))
				if out.Status != env.OK {
					t.Errorf("%s, object %d has a live server: %v", when, i, out.Status)
				} else if dead[out.Replicas[0].Server] {
					stale++
				}
			}
			return stale
		}
		time.Sleep(10 * time.Second)
		t.Logf("10 s after 6 of 24 servers died, %d of 24 lookups returned a dead one first", found("10 s after the crash"))
		time.Sleep(70 * time.Second)
		if stale := found("80 s after the crash"); stale > 0 {
			t.Errorf("%d of 24 lookups return a dead server first 80 s after it died", stale)
		}
	})
}

// Publishes, lookups and messages succeed when the network drops 2 % of the packets.
func TestOverlayWithPacketLoss(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net, o := simulatedOn(t, p2ptest.Config{QUIC: true}, 16, p2p.Config{})
		net.SetLoss(0.02)
		time.Sleep(time.Minute)
		exercise(o, 16, 16, 2)
	})
}

// Hosts 1 and 2 cannot reach each other, but both reach host 0, as when two networks share a
// server. For any node IDs, all three must join in time and deliver messages to each other. The
// broken path either drops packets or refuses connections.
func TestNonTransitiveThreeHosts(t *testing.T) {
	t.Parallel()
	for seed := range uint64(40) {
		refuse := seed%2 == 0
		t.Run(fmt.Sprintf("%d refuse=%v", seed/2, refuse), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				net := p2ptest.NewNet(t, p2ptest.Config{Seed: seed/2 + 1})
				gaters := [3]*peerGater{{}, {}, {}}
				var hosts []host.Host
				for _, g := range gaters {
					hosts = append(hosts, net.Host(libp2p.ConnectionGater(g)))
				}
				if refuse {
					gaters[1].blocked.Store(hosts[2].ID())
					gaters[2].blocked.Store(hosts[1].ID())
				} else {
					net.Cut(1, 2)
					net.Cut(2, 1)
				}
				nodes := nodetest.Greeters(t, hosts)
				for i, n := range nodes {
					for k, from := range nodes {
						if _, err := from.RouteToNode(t.Context(), n.ID(), "greeter", nil, tapestry.Exactly); err != nil {
							t.Errorf("from host %d to %d: %v", k, i, err)
						}
					}
				}
				nodetest.CheckAllReachable(t, nodes)
			})
		})
	}
}

// Objects are reachable when most hosts cannot connect to each other, but all can connect to the
// first.
func TestNonTransitiveNetworksSharingOneHost(t *testing.T) {
	t.Parallel()
	for _, x := range []struct {
		name  string
		apart func(i, k int) bool
	}{
		{"two groups", func(i, k int) bool { return (i <= 3) != (k <= 3) }},
		{"all alone", func(i, k int) bool { return i != k }},
	} {
		t.Run(x.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
				hosts := net.Hosts(6)
				for i := 1; i < len(hosts); i++ {
					for k := 1; k < len(hosts); k++ {
						if x.apart(i, k) {
							net.Cut(i, k)
						}
					}
				}
				nodetest.CheckAllReachable(t, nodetest.Greeters(t, hosts))
			})
		})
	}
}

// peerGater is a connection gater that blocks one peer.
type peerGater struct{ blocked atomic.Value }

func (g *peerGater) InterceptPeerDial(p peer.ID) bool                  { return g.blocked.Load() != p }
func (*peerGater) InterceptAddrDial(peer.ID, multiaddr.Multiaddr) bool { return true }
func (*peerGater) InterceptAccept(network.ConnMultiaddrs) bool         { return true }
func (g *peerGater) InterceptSecured(_ network.Direction, p peer.ID, _ network.ConnMultiaddrs) bool {
	return g.blocked.Load() != p
}
func (*peerGater) InterceptUpgraded(network.Conn) (bool, control.DisconnectReason) { return true, 0 }

// Every cluster service works in an overlay of one node, and fails if its context is canceled.
func TestServicesOnSingleNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		nodes := nodetest.Greeters(t, net.Hosts(1), tapestry.WithDatastore(dssync.MutexWrap(datastore.NewMapDatastore())))
		n := nodes[0]
		g := nodetest.GUIDs(1)[0]
		n.Handle("poll", tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) { return aggregate.Answer(aggregate.Number(1)) }))
		n.HandleMerge("poll", aggregate.Merger[aggregate.Numbers]{})
		n.HandleMerge("stats", aggregate.Merger[aggregate.Tally]{})
		publishNews(t, nodes, g, 1)
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		for name, call := range map[string]func(context.Context) error{
			"gather": func(ctx context.Context) error {
				all, err := n.Gather(ctx, tapestry.Everybody, "poll", nil)
				if err == nil && all.Nodes != 1 {
					t.Errorf("%+v", all)
				}
				return err
			},
			"gather again": func(ctx context.Context) error {
				return nodetest.ErrorOf(n.Gather(ctx, tapestry.Everybody, "poll", nil, tapestry.MaxAge(1)))
			},
			"nodes": func(ctx context.Context) error { return nodetest.ErrorOf(n.Nodes(ctx, tapestry.Everybody)) },
			"route to all": func(ctx context.Context) error {
				r, err := n.RouteToAll(ctx, g, "news", nil)
				if err == nil && r.Handled != 1 {
					t.Errorf("%+v", r)
				}
				return err
			},
			"merge value": func(ctx context.Context) error {
				return nodetest.ErrorOf(n.MergeValue(ctx, "x", "stats", []byte(`{"a":1}`)))
			},
			"register": func(ctx context.Context) error {
				r, err := n.Register(ctx, "x", n.ID())
				if err != nil {
					return err
				}
				_, _, err = r.Update(ctx, func([]byte) ([]byte, error) { return []byte("x"), nil })
				return err
			},
		} {
			if err := call(t.Context()); err != nil {
				t.Errorf("%s: %v", name, err)
			}
			if err := call(canceled); !errors.Is(err, context.Canceled) {
				t.Errorf("%s, canceled: %v", name, err)
			}
		}
	})
}
