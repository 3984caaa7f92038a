package tapestry_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/net/conngater"
	"github.com/libp2p/go-libp2p/p2p/net/connmgr"
	mocknet "github.com/libp2p/go-libp2p/p2p/net/mock"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// This file is about the peers to which a program connects its host. bench/contract compares random
// histories of such programs with kad-dht.

func findsProvider(t *testing.T, r, provider *tapestry.Routing) bool {
	found, _ := r.FindProviders(t.Context(), cidOf(t, string(provider.Host().ID())))
	return len(found) == 1
}

func TestDialedPeerIsSoughtAfterItHasLeft(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		first, a, b := newRouting(t, net.Host()), newRouting(t, net.Host()), newRouting(t, net.Host())
		connect(t, a, first)
		connect(t, b, first)
		provideOwn(t, a)
		for _, away := range []time.Duration{time.Second, 3 * time.Second, 20 * time.Second} {
			pass(time.Minute)
			first.Close()
			first.Host().Close()
			pass(away)
			first = newRouting(t, net.Move(0, 0))
			pass(10 * time.Second)
			if !findsProvider(t, first, a) {
				t.Errorf("away for %v: it is still alone", away)
			}
		}
	})
}

// A peer refuses a connection if, for example, it has reached a limit of its resource manager.
func TestPeerThatRefusesTheConnectionIsDialedAgain(t *testing.T) {
	for _, mode := range []tapestry.Mode{tapestry.ModeAuto, tapestry.ModeClient} {
		t.Run(mode.String(), func(t *testing.T) {
			inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
				gater, err := conngater.NewBasicConnectionGater(nil)
				if err != nil {
					t.Fatal(err)
				}
				first, h := newRouting(t, net.Host(libp2p.ConnectionGater(gater))), net.Host()
				provideOwn(t, first)
				r := newRouting(t, h, tapestry.WithMode(mode))
				gater.BlockPeer(h.ID())
				if err := h.Connect(t.Context(), *host.InfoFromHost(first.Host())); err != nil {
					t.Fatal(err)
				}
				pass(100 * time.Millisecond)
				if len(h.Network().Conns()) > 0 {
					t.Fatal("the peer has accepted the connection")
				}
				gater.UnblockPeer(h.ID())
				pass(10 * time.Second)
				if !findsProvider(t, r, first) {
					t.Error("the program is still alone")
				}
			})
		})
	}
}

// Connect returns when the peer has closed the connection, and libp2p reports that a moment later.
func TestFirstCallAfterARefusalFindsThePeer(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		gater, err := conngater.NewBasicConnectionGater(nil)
		if err != nil {
			t.Fatal(err)
		}
		first, r := newRouting(t, net.Host(libp2p.ConnectionGater(gater))), newRouting(t, net.Host())
		provideOwn(t, first)
		gater.BlockPeer(r.Host().ID())
		connect(t, r, first)
		time.AfterFunc(100*time.Millisecond, func() { gater.UnblockPeer(r.Host().ID()) })
		if !findsProvider(t, r, first) {
			t.Error("the program does not find the peer's content")
		}
	})
}

// The client asks its former router to take it back, as if it knew no overlay.
func TestRestartedRouterThatDialsItsClientDeniesNothing(t *testing.T) {
	for _, away := range []time.Duration{time.Second, 4 * time.Second, 8 * time.Second} {
		t.Run(away.String(), func(t *testing.T) {
			inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
				crashed, other := newRouting(t, net.Host()), newRouting(t, net.Host())
				client := newRouting(t, net.Host(), tapestry.WithMode(tapestry.ModeClient))
				connect(t, other, crashed)
				connect(t, client, other)
				pass(time.Minute)
				provideOwn(t, client, other)
				net.Partition(0)
				crashed.Host().Network().Close()
				crashed.Close()
				pass(away)
				net.HealPartitions()
				back := newRouting(t, net.Again(0))
				connect(t, back, client)
				if !findsProvider(t, back, client) || !findsProvider(t, back, other) {
					t.Error("the program does not find its peers' content")
				}
			})
		})
	}
}

// Programs start together, and connect within a moment. A second later, no call may take a peer or
// a stored value for absent, or wait for long.
func TestProgramsThatStartTogether(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Search(t, 1, sizetest.Of(5, 5, 200)), func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 89))
			count, shape := 3+random.IntN(10), []string{"all", "star", "chain", "ring", "tree"}[seed%5]
			latency := time.Duration(1+random.IntN(20)) * time.Millisecond
			net := p2ptest.NewNet(t, p2ptest.Config{Seed: seed, Latency: func(int, int) time.Duration { return latency }})
			var all []*tapestry.Routing
			for range count {
				all = append(all, newRouting(t, net.Host(), tapestry.WithNamespacedValidator("v", unordered{})))
			}
			var work sync.WaitGroup
			spread := 1 << random.IntN(9)
			for _, edge := range edgesOf(shape, count, random) {
				delay := time.Duration(random.IntN(spread)) * time.Millisecond
				work.Go(func() {
					pass(delay)
					connect(t, all[edge[0]], all[edge[1]])
				})
			}
			work.Wait()
			pass(time.Second)
			began := time.Now()
			for i := range all {
				work.Go(func() { checkKnownToAll(t, all, i) })
			}
			work.Wait()
			t.Logf("%s of %d, %v apart, within %d ms: the calls took %v", shape, count, latency, spread, time.Since(began))
			if time.Since(began) > 5*time.Second {
				t.Error("that is too long")
			}
		})
	})
}

// edgesOf returns who dials whom.
func edgesOf(shape string, count int, random *rand.Rand) (edges [][2]int) {
	for i := range count {
		switch {
		case shape == "ring":
			edges = append(edges, [2]int{i, (i + 1) % count})
		case i == 0:
		case shape == "star":
			edges = append(edges, [2]int{0, i})
		case shape == "chain":
			edges = append(edges, [2]int{i, i - 1})
		case shape == "tree":
			k := random.IntN(i)
			edges = append(edges, [][2]int{{i, k}, {k, i}}[random.IntN(2)])
		default:
			for k := range i {
				edges = append(edges, [2]int{i, k})
			}
		}
	}
	return edges
}

// checkKnownToAll checks that all routers find router i, and a value that it stores.
func checkKnownToAll(t *testing.T, all []*tapestry.Routing, i int) {
	key := fmt.Sprint("/v/", i)
	if err := all[i].PutValue(t.Context(), key, []byte("x")); err != nil {
		t.Errorf("program %d: %v", i, err)
	}
	pass(time.Second / 2)
	var readers sync.WaitGroup
	for k, reader := range all {
		readers.Go(func() {
			_, valueErr := reader.GetValue(t.Context(), key)
			_, peerErr := reader.FindPeer(t.Context(), all[i].Host().ID())
			if valueErr != nil || (peerErr != nil && k != i) {
				t.Errorf("program %d about %d: GetValue: %v; FindPeer: %v", k, i, valueErr, peerErr)
			}
		})
	}
	readers.Wait()
}

func TestConnectBeforeNewRouting(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		all, h := routingOverlay(t, net, 2), net.Host()
		provideOwn(t, all[1])
		must(0, h.Connect(t.Context(), *host.InfoFromHost(all[0].Host())))
		pass(time.Second)
		began := time.Now()
		if !findsProvider(t, newRouting(t, h), all[1]) || time.Since(began) > time.Second {
			t.Errorf("the first lookup has failed, or has taken %v", time.Since(began))
		}
	})
}

func TestFindPeerWithoutRouter(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		r := routingOverlay(t, net, 2)[0]
		for _, h := range []host.Host{net.Host(), net.Host(libp2p.AddrsFactory(func([]multiaddr.Multiaddr) []multiaddr.Multiaddr { return nil }))} {
			must(0, h.Connect(t.Context(), *host.InfoFromHost(r.Host())))
			pass(time.Second)
			if info, err := r.FindPeer(t.Context(), h.ID()); err != nil || info.ID != h.ID() || len(info.Addrs) != len(h.Addrs()) {
				t.Errorf("with %d addresses: %v, %v", len(h.Addrs()), info, err)
			}
		}
	})
}

// Clients beyond the budget are trimmed. They stay away, unless they make a call.
func TestTrimmedClientsReturnOnDemand(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		const low, protected, count = 2, 1, 8
		manager := must(connmgr.NewConnManager(low, 2*low, connmgr.WithGracePeriod(5*time.Second)))
		server := newRouting(t, net.Host(libp2p.ConnectionManager(manager)))
		provideOwn(t, server)
		var clients []*tapestry.Routing
		for range count {
			seeds := tapestry.SeedList{*host.InfoFromHost(server.Host())}
			clients = append(clients, newRouting(t, net.Host(), tapestry.WithMode(tapestry.ModeClient), tapestry.WithSeeds(seeds)))
		}
		pass(15 * time.Second)
		for range 30 {
			if pass(time.Second); len(server.Host().Network().Peers()) != low+protected {
				t.Fatalf("the server has %d peers", len(server.Host().Network().Peers()))
			}
		}
		for i, c := range clients {
			if began := time.Now(); !findsProvider(t, c, server) || time.Since(began) > quickly {
				t.Errorf("the lookup of client %d has failed, or has taken %v", i, time.Since(began))
			}
		}
	})
}

// A trimmed client that has objects returns while its token can still reach their holders in time.
func TestTrimmedProviderReturnsBeforeExpiry(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		const longest = 45 * time.Second // docs/protocol/membership.md §5.2
		server := newRouting(t, net.Host())
		provideOwn(t, server)
		seeds := tapestry.SeedList{*host.InfoFromHost(server.Host())}
		client := newRouting(t, net.Host(), tapestry.WithMode(tapestry.ModeClient), tapestry.WithSeeds(seeds))
		provideOwn(t, client)
		for round := range 10 {
			pass(time.Duration(round+1) * 37 * time.Second)
			for _, c := range server.Host().Network().Conns() {
				must(0, c.CloseWithError(network.ConnGarbageCollected))
			}
			if pass(longest + time.Second); len(server.Host().Network().Conns()) == 0 {
				t.Fatalf("round %d: the client is still away", round)
			}
		}
	})
}

// libp2p's mocknet has no swarm.
func TestPartitionHealsOnMocknet(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := must(mocknet.FullMeshLinked(2))
		defer net.Close()
		a, b := newRouting(t, net.Hosts()[0]), newRouting(t, net.Hosts()[1])
		ids := [2]peer.ID{a.Host().ID(), b.Host().ID()}
		connect(t, a, b)
		pass(time.Minute)
		must(0, errors.Join(net.UnlinkPeers(ids[0], ids[1]), net.DisconnectPeers(ids[0], ids[1])))
		pass(2 * time.Minute)
		provideOwn(t, a)
		must(net.LinkPeers(ids[0], ids[1]))
		pass(20 * time.Second)
		if !findsProvider(t, b, a) {
			t.Error("the two are still apart")
		}
	})
}
