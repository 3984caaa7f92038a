package tapestry_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-cid"
	"github.com/ipfs/go-datastore"
	"github.com/libp2p/go-libp2p"
	record "github.com/libp2p/go-libp2p-record"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/core/routing"
	"github.com/libp2p/go-libp2p/p2p/net/conngater"
	"github.com/libp2p/go-libp2p/p2p/protocol/circuitv2/client"
	"github.com/libp2p/go-libp2p/p2p/protocol/circuitv2/relay"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// quickly is the time within which a call must return that waits for no timeout.
const quickly = time.Second

// inPluginNet runs f in parallel with other tests, in a bubble with a new network.
func inPluginNet(t *testing.T, f func(t *testing.T, net *p2ptest.Net)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { f(t, p2ptest.NewNet(t, p2ptest.Config{Seed: 1})) })
}

// pass lets time pass.
func pass(d time.Duration) { time.Sleep(d) } // bubble: that of inPluginNet

func newRouting(t *testing.T, h host.Host, opts ...tapestry.Option) *tapestry.Routing {
	t.Helper()
	r, err := tapestry.NewRouting(h, opts...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close() })
	return r
}

// routingOverlay starts routers that have the first one as their seed, and lets them settle.
func routingOverlay(t *testing.T, net *p2ptest.Net, count int, opts ...tapestry.Option) []*tapestry.Routing {
	t.Helper()
	all := []*tapestry.Routing{newRouting(t, net.Host(), opts...)}
	for range count - 1 {
		all = append(all, newRouting(t, net.Host(), append(opts, tapestry.WithSeeds(nodetest.Seeds(all[0].Host())))...))
	}
	pass(nodetest.SettleTime)
	return all
}

func connect(t *testing.T, from, to *tapestry.Routing) {
	t.Helper()
	if err := from.Host().Connect(t.Context(), *host.InfoFromHost(to.Host())); err != nil {
		t.Fatal(err)
	}
}

func cidOf(t *testing.T, content string) cid.Cid { return cid.NewCidV0(hashContent(t, content)) }

// provideOwn has each router provide content that only it has.
func provideOwn(t *testing.T, routers ...*tapestry.Routing) {
	t.Helper()
	for _, r := range routers {
		if err := r.Provide(t.Context(), cidOf(t, string(r.Host().ID())), true); err != nil {
			t.Fatal(err)
		}
	}
}

// checkFinds checks that each router in from finds the own content of each one in of.
func checkFinds(t *testing.T, from []*tapestry.Routing, of ...*tapestry.Routing) {
	t.Helper()
	for i, r := range from {
		for k, provider := range of {
			id := provider.Host().ID()
			if got := providers(t.Context(), r, cidOf(t, string(id)), 0); !slices.Equal(got, []peer.ID{id}) {
				t.Errorf("router %d finds %v for the content of provider %d", i, got, k)
			}
		}
	}
}

// checkQuickMiss checks that each router promptly reports content as absent.
func checkQuickMiss(t *testing.T, routers ...*tapestry.Routing) {
	t.Helper()
	for i, r := range routers {
		began := time.Now()
		found, err := r.FindProviders(t.Context(), cidOf(t, "absent"))
		if took := time.Since(began); len(found) > 0 || err != nil || took > quickly {
			t.Errorf("router %d: absent content: %v, %v after %v", i, found, err, took)
		}
	}
}

func TestLoneRoutingAnswersAtOnce(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		began, r := time.Now(), newRouting(t, net.Host())
		provideOwn(t, r)
		checkFinds(t, []*tapestry.Routing{r}, r)
		checkQuickMiss(t, r)
		name, record := ipnsRecord(t, 1, 1)
		if _, err := r.GetValue(t.Context(), name); err != routing.ErrNotFound {
			t.Errorf("GetValue before PutValue: %v", err)
		}
		if err := errors.Join(r.PutValue(t.Context(), name, record), nodetest.ErrorOf(r.GetValue(t.Context(), name))); err != nil {
			t.Error(err)
		}
		if _, err := r.FindPeer(t.Context(), net.Host().ID()); err != routing.ErrNotFound {
			t.Errorf("FindPeer: %v", err)
		}
		if _, err := r.GetClosestPeers(t.Context(), "key"); !errors.Is(err, tapestry.ErrNoRoute) {
			t.Errorf("GetClosestPeers: %v", err)
		}
		if err := <-r.RefreshRoutingTable(); !errors.Is(err, tapestry.ErrNoSeeds) || r.RoutingTable().Size() != 0 {
			t.Errorf("refresh: %v, with %d peers", err, r.RoutingTable().Size())
		}
		if took := time.Since(began); took > quickly {
			t.Errorf("the calls took %v", took)
		}
		if s := r.Node().Status(); len(s.Conditions) > 0 {
			t.Errorf("conditions: %v", s.Conditions)
		}
		if err := r.Close(); err != nil || r.Node().State() != tapestry.StateClosed {
			t.Errorf("Close: %v, state %v", err, r.Node().State())
		}
	})
}

// A lone node enters the overlay of a peer, whichever side has dialed. It brings its content and
// values along, and the overlay keeps reporting absent content as such.
func TestConnectedPeerIsAWayIn(t *testing.T) {
	for _, how := range []string{"dials a member", "dials a client", "is dialed", "connected before the start"} {
		t.Run(how, func(t *testing.T) {
			inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
				all, h := routingOverlay(t, net, 5), net.Host()
				provideOwn(t, all[0])
				other := all[3]
				if how == "dials a client" {
					other = newRouting(t, net.Host(), tapestry.WithMode(tapestry.ModeClient))
					connect(t, other, all[1])
					checkFinds(t, []*tapestry.Routing{other}, all[0])
				}
				if how == "connected before the start" {
					if err := h.Connect(t.Context(), *host.InfoFromHost(other.Host())); err != nil {
						t.Fatal(err)
					}
				}
				r := newRouting(t, h)
				provideOwn(t, r)
				name, record := ipnsRecord(t, 1, 1)
				if err := r.PutValue(t.Context(), name, record); err != nil {
					t.Fatal(err)
				}
				if how == "is dialed" {
					connect(t, other, r)
					pass(100 * time.Millisecond) // until r has identified its peer
				}
				connect(t, r, other)
				checkFinds(t, []*tapestry.Routing{r}, all[0])
				pass(2 * time.Second)
				checkFinds(t, all, r)
				checkQuickMiss(t, append(all, r)...)
				if _, err := all[2].GetValue(t.Context(), name); err != nil {
					t.Errorf("the value from before the meeting: %v", err)
				}
			})
		})
	}
}

func TestOverlaysMergeWhenAnyTwoHostsConnect(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		a, b := routingOverlay(t, net, 3), routingOverlay(t, net, 4)
		provideOwn(t, a[0], b[0])
		connect(t, a[1], b[2])
		pass(10 * time.Second)
		checkFinds(t, slices.Concat(a, b), a[0], b[0])
	})
}

// Routers provide content while their hosts connect along a random tree, as with mDNS. No call may
// fail, and all content must then be found everywhere.
func TestRandomMeetingsLoseNoContent(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Search(t, 1, sizetest.Of(2, 4, 100)), func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) {
			net, random := p2ptest.NewNet(t, p2ptest.Config{Seed: seed}), rand.New(rand.NewPCG(seed, 88))
			pause := func() time.Duration { return time.Duration(random.IntN(1<<random.IntN(13))) * time.Millisecond }
			var all []*tapestry.Routing
			for i := range 2 + random.IntN(5) {
				r := newRouting(t, net.Host())
				all = append(all, r)
				time.AfterFunc(pause(), func() {
					if err := r.Provide(t.Context(), cidOf(t, string(r.Host().ID())), true); err != nil {
						t.Error(err)
					}
				})
				if i == 0 {
					continue
				}
				other := all[random.IntN(i)]
				for _, pair := range [][2]host.Host{{r.Host(), other.Host()}, {other.Host(), r.Host()}}[:1+random.IntN(2)] {
					time.AfterFunc(pause(), func() { _ = pair[0].Connect(t.Context(), *host.InfoFromHost(pair[1])) })
				}
			}
			pass(30 * time.Second)
			checkFinds(t, all, all...)
		})
	})
}

func TestNothingIsAbsentBeforeTheSeedsAreReached(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		all := routingOverlay(t, net, 3)
		provideOwn(t, all[1])
		h := net.Host()
		net.Partition(3)
		r := newRouting(t, h, tapestry.WithSeeds(nodetest.Seeds(all[0].Host())))
		provideOwn(t, r)
		checkFinds(t, []*tapestry.Routing{r}, r)
		name, _ := ipnsRecord(t, 1, 1)
		for _, wait := range []time.Duration{0, 20 * time.Minute} {
			pass(wait)
			_, findErr := r.FindProviders(t.Context(), cidOf(t, "absent"))
			_, valueErr := r.GetValue(t.Context(), name)
			if !errors.Is(findErr, tapestry.ErrUnknown) || !errors.Is(valueErr, tapestry.ErrUnknown) {
				t.Errorf("after %v: FindProviders: %v; GetValue: %v", wait, findErr, valueErr)
			}
		}
		if err := <-r.RefreshRoutingTable(); !nodetest.ErrorContains(err, "seed") {
			t.Errorf("refresh: %v", err)
		}
		time.AfterFunc(20*time.Second, net.HealPartitions)
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		if got := providers(ctx, r, cidOf(t, string(all[1].Host().ID())), 0); len(got) != 1 {
			t.Errorf("a lookup that outlasts the partition finds %v", got)
		}
		pass(3 * time.Second)
		checkFinds(t, all, r)
		checkQuickMiss(t, append(all, r)...)
	})
}

func TestSeedsThatAreSetLaterAreAWayIn(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		all, r := routingOverlay(t, net, 3), newRouting(t, net.Host())
		provideOwn(t, all[1], r)
		r.Node().SetSeeds(nodetest.Seeds(all[0].Host()))
		checkFinds(t, []*tapestry.Routing{r}, all[1])
		if err := <-r.ForceRefresh(); err != nil || r.RoutingTable().Size() != len(all) {
			t.Errorf("refresh: %v, with the peers %v", err, r.RoutingTable().ListPeers())
		}
	})
}

// A peer that cannot be joined costs a lone node a moment, and not its content.
func TestPeerWithAnotherSecretIsNoWayIn(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		hosts := net.Hosts(2, tapestry.HostOptions(tapestry.DefaultMaxLinks))
		r := newRouting(t, hosts[0], tapestry.WithSecret(tapestry.NewSecret()))
		other := newRouting(t, hosts[1], tapestry.WithSecret(tapestry.NewSecret()))
		provideOwn(t, r)
		for range 100 {
			connect(t, r, other)
			checkFinds(t, []*tapestry.Routing{r}, r)
			pass(3 * time.Second)
			r.Host().Network().ClosePeer(other.Host().ID())
		}
		checkQuickMiss(t, r, other)
		if size := r.RoutingTable().Size(); size != 0 {
			t.Errorf("%d peers", size)
		}
	})
}

// A stranger that only names the protocol keeps a lone node from its own content for a few seconds.
func TestSilentPeerDelaysALoneNodeBriefly(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		r, stranger := newRouting(t, net.Host()), net.Host()
		provideOwn(t, r)
		stranger.SetStreamHandler(p2p.Protocol(tapestry.DefaultNetwork), func(s network.Stream) {
			_, _ = io.Copy(io.Discard, s)
			s.Reset()
		})
		if err := stranger.Connect(t.Context(), *host.InfoFromHost(r.Host())); err != nil {
			t.Fatal(err)
		}
		for range 30 {
			pass(time.Second)
			began := time.Now()
			checkFinds(t, []*tapestry.Routing{r}, r)
			if took := time.Since(began); took > 7*time.Second {
				t.Fatalf("a lookup took %v", took)
			}
		}
	})
}

// checkMissingValues checks that r reports a value as absent, each of count times within limit.
func checkMissingValues(t *testing.T, r *tapestry.Routing, count int, limit time.Duration) {
	t.Helper()
	for range count {
		began := time.Now()
		_, err := r.GetValue(t.Context(), routing.KeyForPublicKey("absent"))
		if took := time.Since(began); !errors.Is(err, routing.ErrNotFound) || took > limit {
			t.Errorf("an absent value: %v after %v", err, took)
		}
		pass(time.Second)
	}
	if failures := r.Node().Status().RoutingFailures; failures > 0 {
		t.Errorf("%d calls count as failed", failures)
	}
}

// dialInTurn has r's host connect to one peer after the other, in the background.
func dialInTurn(t *testing.T, r *tapestry.Routing, peers []host.Host, interval time.Duration) {
	for i, p := range peers {
		timer := time.AfterFunc(time.Duration(i)*interval, func() { r.Host().Connect(t.Context(), *host.InfoFromHost(p)) })
		t.Cleanup(func() { timer.Stop() })
	}
}

func TestPeersWithoutRoomSpoilNoMiss(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		r, gater := newRouting(t, net.Host()), must(conngater.NewBasicConnectionGater(nil))
		gater.BlockPeer(r.Host().ID())
		dialInTurn(t, r, net.Hosts(10, libp2p.ConnectionGater(gater)), 3*time.Second)
		checkMissingValues(t, r, 1, 6*time.Second)
		pass(5 * time.Second)
		checkMissingValues(t, r, 10, quickly)
	})
}

// checkRarelyDials checks that r opens few connections in the next minutes.
func checkRarelyDials(t *testing.T, r *tapestry.Routing) {
	t.Helper()
	pass(time.Minute)
	var conns atomic.Int32
	r.Host().Network().Notify(&network.NotifyBundle{ConnectedF: func(_ network.Network, c network.Conn) {
		conns.Add(1)
		time.AfterFunc(time.Second, func() { c.Close() })
	}})
	pass(5 * time.Minute)
	if conns.Load() > 2 {
		t.Errorf("%d connections in five minutes", conns.Load())
	}
}

func TestPeerWithAnotherSecretIsRarelyDialedAgain(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		r := newRouting(t, net.Host(), tapestry.WithSecret(tapestry.NewSecret()))
		other := newRouting(t, net.Host(), tapestry.WithSecret(tapestry.NewSecret()))
		connect(t, r, other)
		pass(time.Second)
		r.Host().Network().ClosePeer(other.Host().ID())
		checkRarelyDials(t, r)
	})
}

func TestPeerWithoutRoomIsRarelyDialedAgain(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		r, gater := newRouting(t, net.Host()), must(conngater.NewBasicConnectionGater(nil))
		gater.BlockPeer(r.Host().ID())
		dialInTurn(t, r, net.Hosts(1, libp2p.ConnectionGater(gater)), 0)
		pass(time.Second)
		connect(t, newRouting(t, net.Host()), r)
		checkRarelyDials(t, r)
	})
}

func TestPeersWithoutTheSecretSpoilNoMiss(t *testing.T) {
	for _, members := range []int{1, 3} {
		t.Run(fmt.Sprint(members), func(t *testing.T) {
			inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
				all := routingOverlay(t, net, members, tapestry.WithSecret(tapestry.NewSecret()))
				var strangers []host.Host
				for _, open := range routingOverlay(t, net, 4) {
					private := newRouting(t, net.Host(), tapestry.WithSecret(tapestry.NewSecret()))
					lone := newRouting(t, net.Host())
					strangers = append(strangers, lone.Host(), open.Host(), private.Host())
				}
				dialInTurn(t, all[0], strangers, 400*time.Millisecond)
				pass(5 * time.Millisecond)
				checkMissingValues(t, all[0], 4, quickly/2)
			})
		})
	}
}

func TestMissWaitsForAMeeting(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		all := routingOverlay(t, net, 3)
		for _, reader := range all {
			connect(t, all[1], newRouting(t, net.Host()))
			pass(50 * time.Millisecond)
			checkMissingValues(t, reader, 1, 3*time.Second)
		}
	})
}

func TestClientsJoinServersThatDoNotKnowEachOther(t *testing.T) {
	for _, way := range []string{"seeds", "dials", "late dial"} {
		t.Run(way, func(t *testing.T) {
			inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
				a, b := newRouting(t, net.Host()), newRouting(t, net.Host())
				provideOwn(t, a, b)
				pass(time.Minute)
				opts := []tapestry.Option{tapestry.WithMode(tapestry.ModeClient)}
				if way == "seeds" {
					opts = append(opts, tapestry.WithSeeds(nodetest.Seeds(a.Host(), b.Host())))
				}
				client := newRouting(t, net.Host(), opts...)
				switch way {
				case "seeds":
					pass(quickly)
				case "dials":
					connect(t, client, a)
					connect(t, client, b)
				case "late dial":
					connect(t, client, a)
					pass(time.Minute)
					connect(t, client, b)
					pass(50 * time.Millisecond)
				}
				checkFinds(t, []*tapestry.Routing{client, a, b}, a, b)
			})
		})
	}
}

func TestMemberJoinsSeedsThatDoNotKnowEachOther(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		a, b := newRouting(t, net.Host()), newRouting(t, net.Host())
		provideOwn(t, a, b)
		member := newRouting(t, net.Host(), tapestry.WithSeeds(nodetest.Seeds(a.Host(), b.Host())))
		pass(quickly)
		checkFinds(t, []*tapestry.Routing{member, a, b}, a, b)
	})
}

// The member is not in the first row of the other client's neighbor map.
func TestClientJoinsThroughAClient(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		member := newRouting(t, net.Host())
		provideOwn(t, member)
		digit := func(p peer.ID) byte { return tapestry.NodeIDFromPeer(p).String()[0] }
		i := 3 // The hosts have the keys before it.
		for digit(must(peer.IDFromPrivateKey(p2ptest.Key(1, i)))) != digit(member.Host().ID()) {
			i++
		}
		first := newRouting(t, net.Again(i), tapestry.WithMode(tapestry.ModeClient))
		connect(t, first, member)
		pass(5 * time.Second)
		second := newRouting(t, net.Host(), tapestry.WithMode(tapestry.ModeClient))
		connect(t, second, first)
		checkFinds(t, []*tapestry.Routing{second}, member)
	})
}

// The node has not identified its peer yet when the call begins.
func TestLookupRightAfterBeingDialed(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		all, r := routingOverlay(t, net, 3), newRouting(t, net.Host())
		provideOwn(t, all[1])
		pass(5 * time.Second)
		go func() { _ = all[0].Host().Connect(t.Context(), *host.InfoFromHost(r.Host())) }()
		for len(r.Host().Network().Conns()) == 0 {
			pass(100 * time.Microsecond)
		}
		checkFinds(t, []*tapestry.Routing{r}, all[1])
	})
}

func TestLoneNodesThatDialEachOtherMeetQuickly(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		a, b := newRouting(t, net.Host()), newRouting(t, net.Host())
		provideOwn(t, a, b)
		go func() { _ = a.Host().Connect(t.Context(), *host.InfoFromHost(b.Host())) }()
		connect(t, b, a)
		pass(2 * time.Second)
		began := time.Now()
		checkFinds(t, []*tapestry.Routing{a, b}, a, b)
		if took := time.Since(began); took > quickly {
			t.Errorf("the lookups took %v", took)
		}
	})
}

func TestClientJoinsALoneNodeThatDialsIt(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		client, member := newRouting(t, net.Host(), tapestry.WithMode(tapestry.ModeClient)), newRouting(t, net.Host())
		provideOwn(t, member)
		connect(t, member, client)
		pass(5 * time.Second)
		if !client.Ready() {
			t.Fatal("the client has not joined")
		}
		checkFinds(t, []*tapestry.Routing{client, member}, member)
	})
}

func TestNothingIsAbsentAfterARestartBehindAPartition(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		all, h, disk := routingOverlay(t, net, 3), net.Host(), tapestry.WithDatastore(nodetest.NewDisk())
		r := newRouting(t, h, disk)
		connect(t, r, all[0])
		pass(30 * time.Second)
		r.Close()
		if h.ConnManager().IsProtected(all[0].Host().ID(), "") {
			t.Error("a closed node protects a connection")
		}
		h.Close()
		h = net.Again(3)
		net.Partition(3, 4)
		r = newRouting(t, h, disk)
		pass(time.Minute)
		if _, err := r.FindProviders(t.Context(), cidOf(t, "absent")); !errors.Is(err, tapestry.ErrUnknown) {
			t.Errorf("after a minute: %v", err)
		}
		pass(15 * time.Minute)
		checkQuickMiss(t, r)
	})
}

func TestShutdownWhileEnteringAnOverlay(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		all, r := routingOverlay(t, net, 3), newRouting(t, net.Host())
		provideOwn(t, r)
		connect(t, r, all[0])
		if err := r.Node().Shutdown(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestNilArgumentsAreErrors(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		h := net.Host()
		for i, opt := range []tapestry.Option{
			nil, tapestry.WithSeeds(nil), tapestry.WithSeeds(tapestry.SeedFunc(nil)),
			tapestry.WithValidator(record.NamespacedValidator{"a": nil}),
		} {
			if _, err := tapestry.NewRouting(h, opt); !errors.Is(err, tapestry.ErrOption) {
				t.Errorf("option %d: %v", i, err)
			}
		}
		if _, err := tapestry.NewRouting(nil); !errors.Is(err, tapestry.ErrOption) {
			t.Errorf("no host: %v", err)
		}
	})
}

func TestClientRoutingNeedsAMember(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		client, member := newRouting(t, net.Host(), tapestry.WithMode(tapestry.ModeClient)), newRouting(t, net.Host())
		began := time.Now()
		if err := client.Provide(t.Context(), cidOf(t, "x"), true); !errors.Is(err, tapestry.ErrNotJoined) || time.Since(began) > quickly {
			t.Errorf("without a member: %v after %v", err, time.Since(began))
		}
		connect(t, client, member)
		provideOwn(t, client, member)
		checkFinds(t, []*tapestry.Routing{client, member}, client, member)
		if c, m := client.RoutingTable().Size(), member.RoutingTable().Size(); c != 1 || m != 0 {
			t.Errorf("the client has %d peers, and the member %d", c, m)
		}
	})
}

// The constructor runs before the host listens, and the host then dials peers by their IDs.
func TestNewRoutingInsideHostConstructor(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		all := routingOverlay(t, net, 3)
		var r *tapestry.Routing
		h := net.Host(libp2p.Routing(func(h host.Host) (routing.PeerRouting, error) {
			r = newRouting(t, h, tapestry.WithSeeds(nodetest.Seeds(all[0].Host())))
			return r, nil
		}), tapestry.NATOptions())
		defer r.Close()
		provideOwn(t, r)
		found, err := all[2].FindProviders(t.Context(), cidOf(t, string(h.ID())))
		if err != nil || len(found) != 1 || len(found[0].Addrs) == 0 {
			t.Errorf("providers: %v, %v", found, err)
		}
		client := newRouting(t, net.Host(), tapestry.WithMode(tapestry.ModeClient), tapestry.WithSeeds(nodetest.Seeds(all[0].Host())))
		pass(5 * time.Second)
		if err := h.Connect(t.Context(), peer.AddrInfo{ID: client.Host().ID()}); err != nil {
			t.Error(err)
		}
	})
}

func TestProtocolPrefixesNameDistinctOverlays(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		h, names := net.Host(), map[string]protocol.ID{}
		long := protocol.ID("/" + strings.Repeat("a", 63))
		for _, prefix := range []protocol.ID{"/a", "/a/b", "/a.b", "/a_b", "/a b", "/a/b/", "//a/b", "/é", long, long + "a", long + "aa", long + "ab"} {
			r := newRouting(t, h, tapestry.WithProtocolPrefix(prefix))
			name := r.Node().Status().Network
			r.Close()
			if earlier, taken := names[name]; taken {
				t.Errorf("%q and %q are both %q", earlier, prefix, name)
			}
			names[name] = prefix
			newRouting(t, h, tapestry.WithNetwork(name)).Close()
		}
		if names["a.b"] != "/a/b" || names[string(long[1:])+"a"] == "" {
			t.Errorf("names: %v", names)
		}
		for _, prefix := range []protocol.ID{"", "/", "myapp"} {
			if _, err := tapestry.NewRouting(h, tapestry.WithProtocolPrefix(prefix)); !errors.Is(err, tapestry.ErrOption) {
				t.Errorf("%q: %v", prefix, err)
			}
		}
	})
}

func TestQueuedKeysSurviveAStop(t *testing.T) {
	for _, stop := range []string{"Close", "Shutdown", "full disk"} {
		t.Run(stop, func(t *testing.T) {
			inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
				all, disk, queued := routingOverlay(t, net, 2), nodetest.NewDisk(), keys(t, 0, 200)
				h, opts := net.Host(), []tapestry.Option{tapestry.WithDatastore(disk), tapestry.WithSeeds(nodetest.Seeds(all[0].Host()))}
				r := newRouting(t, h, opts...)
				provideOwn(t, r)
				disk.Full.Store(stop == "full disk")
				err := r.StartProviding(false, queued[0])
				pass(time.Millisecond) // The first key is in flight.
				err = errors.Join(err, r.StartProviding(false, queued[1:]...), r.StopProviding(queued[150:]...))
				if stop == "Shutdown" {
					err = errors.Join(err, r.Node().Shutdown(t.Context()))
				}
				if err = errors.Join(err, r.Close()); stop == "full disk" {
					if !errors.Is(err, tapestry.ErrDatastore) {
						t.Errorf("Close: %v", err)
					}
					return
				}
				again := newRouting(t, h, opts...)
				pass(time.Minute)
				if found := countProvided(t, all[1].Node(), queued); err != nil || found != 150 {
					t.Errorf("%d keys are provided after the restart, want 150; %v", found, err)
				}
				again.Close()
			})
		})
	}
}

// A slowDisk takes longer for a Sync than a stopping node waits for other writes.
type slowDisk struct{ datastore.Batching }

func (slowDisk) Sync(context.Context, datastore.Key) error {
	pass(300 * time.Millisecond)
	return nil
}

func TestQueuedKeysDisplaceNoProvidedOnes(t *testing.T) {
	for _, queued := range []int{4, 5, 6, 100} {
		t.Run(fmt.Sprint(queued), func(t *testing.T) {
			inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
				opts := []tapestry.Option{tapestry.WithDatastore(slowDisk{nodetest.NewDisk()}), tapestry.WithLimits(tapestry.Limits{Published: 20})}
				h, provided := net.Host(), keys(t, 0, 15)
				r := newRouting(t, h, opts...)
				if err := errors.Join(r.ProvideMany(t.Context(), provided), r.StartProviding(false, keys(t, 100, 100+queued)...)); err != nil {
					t.Fatal(err)
				}
				if err := r.Close(); err != nil {
					t.Errorf("Close: %v", err)
				}
				r = newRouting(t, h, opts...)
				pass(time.Minute)
				if old, all := countProvided(t, r.Node(), provided), r.Node().Status().Published; old != 15 || all != min(15+queued, 20) {
					t.Errorf("%d keys are provided, and %d of the 15 earlier ones", all, old)
				}
			})
		})
	}
}

// Unlike StartProviding, Provide lasts for 48 hours. The host is off for most of that time.
func TestAnnouncementsOfNewRoutingExpire(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		disk, h := nodetest.NewDisk(), net.Host()
		r := newRouting(t, h, tapestry.WithDatastore(disk))
		provideOwn(t, r)
		if err := r.StartProviding(false, keys(t, 0, 3)...); err != nil {
			t.Fatal(err)
		}
		for i, want := range []int{4, 3} {
			r.Close()
			h.Close()
			pass([]time.Duration{47 * time.Hour, time.Hour}[i])
			h = net.Again(0)
			r = newRouting(t, h, tapestry.WithDatastore(disk))
			pass(2 * time.Minute)
			if got := r.Node().Status().Published; got != want {
				t.Errorf("start %d: %d objects, want %d", i+2, got, want)
			}
		}
	})
}

func TestRoutingErrorsMatchTheDeadline(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		r, other := routingOverlay(t, net, 8)[0], net.Host().ID()
		net.Partition(0)
		name, record := ipnsRecord(t, 1, 1)
		absentName, _ := ipnsRecord(t, 2, 1)
		for op, call := range map[string]func(context.Context) error{
			"Provide":       func(ctx context.Context) error { return r.Provide(ctx, cidOf(t, "x"), true) },
			"FindProviders": func(ctx context.Context) error { return nodetest.ErrorOf(r.FindProviders(ctx, cidOf(t, "y"))) },
			"FindPeer":      func(ctx context.Context) error { return nodetest.ErrorOf(r.FindPeer(ctx, other)) },
			"PutValue":      func(ctx context.Context) error { return r.PutValue(ctx, name, record) },
			"GetValue":      func(ctx context.Context) error { return nodetest.ErrorOf(r.GetValue(ctx, absentName)) },
		} {
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			if err := call(ctx); !errors.Is(err, context.DeadlineExceeded) || !errors.As(err, new(*tapestry.OpError)) {
				t.Errorf("%s: %v", op, err)
			}
			cancel()
		}
	})
}

func TestQueryEvents(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		all := routingOverlay(t, net, 8)
		provideOwn(t, all[1])
		r := all[0]
		name, record := ipnsRecord(t, 1, 1)
		eventsOf := func(call func(context.Context)) map[routing.QueryEventType]int {
			ctx, cancel := context.WithCancel(t.Context())
			ctx, events := routing.RegisterForQueryEvents(ctx)
			go func() {
				defer cancel()
				call(ctx)
			}()
			counts := map[routing.QueryEventType]int{}
			for ev := range events {
				isOther := slices.ContainsFunc(all[1:], func(o *tapestry.Routing) bool { return o.Host().ID() == ev.ID })
				if counts[ev.Type]++; !isOther && ev.Type != routing.QueryError {
					t.Errorf("event %+v is about no other node", ev)
				}
			}
			return counts
		}
		for op, call := range map[string]func(context.Context){
			"Provide":         func(ctx context.Context) { _ = r.Provide(ctx, cidOf(t, "x"), true) },
			"hit":             func(ctx context.Context) { providers(ctx, r, cidOf(t, string(all[1].Host().ID())), 0) },
			"miss":            func(ctx context.Context) { providers(ctx, r, cidOf(t, "absent"), 1) },
			"PutValue":        func(ctx context.Context) { _ = r.PutValue(ctx, name, record) },
			"GetClosestPeers": func(ctx context.Context) { _, _ = r.GetClosestPeers(ctx, "key") },
		} {
			if got := eventsOf(call); got[routing.SendingQuery] == 0 || got[routing.PeerResponse] == 0 || got[routing.QueryError] > 0 {
				t.Errorf("%s: %v", op, got)
			}
		}
		net.Partition(0)
		if got := eventsOf(func(ctx context.Context) {
			ctx, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
			defer cancel()
			providers(ctx, r, cidOf(t, "absent"), 1)
		}); got[routing.QueryError] == 0 {
			t.Errorf("failed lookup: %v", got)
		}
	})
}

// A member with the smallest limit on links takes 128 clients. It says when it is full, and so does
// the client that it refuses. That one joins when there is room again.
func TestFullMemberSaysSo(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		const limit = 8 * 16
		member := newRouting(t, net.Host(tapestry.HostOptions(16)), tapestry.WithMaxLinks(16))
		seeds := tapestry.WithSeeds(nodetest.Seeds(member.Host()))
		var clients []*tapestry.Routing
		add := func(count int) string {
			for range count {
				clients = append(clients, newRouting(t, net.Host(), seeds, tapestry.WithMode(tapestry.ModeClient)))
			}
			pass(12 * time.Second)
			return fmt.Sprint(member.Node().Status().Conditions)
		}
		if got := add(limit - 1); strings.Contains(got, "clients_full") {
			t.Errorf("below the limit: %s", got)
		}
		if got := add(1); !strings.Contains(got, "limit of 128 clients") {
			t.Errorf("at the limit: %s", got)
		}
		add(1)
		if got := fmt.Sprint(clients[limit].Node().Status().Troubles); !strings.Contains(got, "limit on clients") || strings.Contains(got, "no answer") {
			t.Errorf("the refused client reports %s", got)
		}
		clients[0].Close()
		pass(30 * time.Second)
		provideOwn(t, member)
		checkFinds(t, clients[1:], member)
	})
}

// openACL is the ACL of a program that relays for every peer.
type openACL struct{}

func (openACL) AllowReserve(peer.ID, multiaddr.Multiaddr) bool          { return true }
func (openACL) AllowConnect(peer.ID, multiaddr.Multiaddr, peer.ID) bool { return true }

// The overlay's relay has almost no limits, so a program's ACL must not open it to strangers.
func TestProgramsRelayACLAdmitsNoStranger(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		h := net.Host(libp2p.EnableRelay(), libp2p.EnableRelayService(relay.WithACL(openACL{})), tapestry.NATOptions())
		member, stranger := net.Host(libp2p.EnableRelay()), net.Host(libp2p.EnableRelay())
		newRouting(t, h)
		newRouting(t, member, tapestry.WithSeeds(nodetest.Seeds(h)))
		pass(5 * time.Second)
		if _, err := client.Reserve(t.Context(), member, *host.InfoFromHost(h)); err != nil {
			t.Errorf("member: %v", err)
		}
		if _, err := client.Reserve(t.Context(), stranger, *host.InfoFromHost(h)); err == nil {
			t.Error("a stranger has a reservation")
		}
	})
}
