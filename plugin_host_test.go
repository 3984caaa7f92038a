package tapestry_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/routing"
	relayclient "github.com/libp2p/go-libp2p/p2p/protocol/circuitv2/client"
	"github.com/libp2p/go-libp2p/p2p/protocol/circuitv2/relay"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// The doc comment of New lists what a node does to the program's host.
func TestCloseRestoresTheHost(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		all := routingOverlay(t, net, 4)
		for _, opts := range [][]libp2p.Option{nil, {libp2p.EnableRelay(), tapestry.NATOptions()}} {
			for _, mode := range []tapestry.Mode{tapestry.ModeServer, tapestry.ModeClient} {
				h := net.Host(opts...)
				pass(time.Minute) // libp2p starts some services late.
				describe := func() string {
					return fmt.Sprint(slices.Sorted(slices.Values(h.Mux().Protocols())), h.Addrs(), len(h.Network().ListenAddresses()))
				}
				before := describe()
				r := newRouting(t, h, tapestry.WithMode(mode), tapestry.WithSeeds(nodetest.Seeds(all[0].Host())))
				if err := r.Provide(t.Context(), cidOf(t, "content"), true); err != nil {
					t.Fatal(err)
				}
				for _, o := range all {
					connect(t, r, o)
				}
				conns := h.Network().Conns()
				pass(2 * time.Minute)
				if err := r.Close(); err != nil {
					t.Fatal(err)
				}
				if found, err := all[1].FindProviders(t.Context(), cidOf(t, "content")); len(found) > 0 || err != nil {
					t.Errorf("%v: after Close, the providers are %v, %v", mode, found, err)
				}
				pass(time.Second)
				if after := describe(); after != before {
					t.Errorf("%v: the host has %s, and had %s", mode, after, before)
				}
				for _, c := range conns {
					p, manager := c.RemotePeer(), h.ConnManager()
					if info := manager.GetTagInfo(p); c.IsClosed() || len(c.GetStreams()) > 0 || manager.IsProtected(p, "") || len(info.Tags) > 0 {
						t.Errorf("%v: closed: %v, streams: %v, protected: %v, tags: %+v", mode, c.IsClosed(), c.GetStreams(), manager.IsProtected(p, ""), info)
					}
				}
				h.Close()
				pass(time.Second)
				if _, err := all[1].FindPeer(t.Context(), h.ID()); !errors.Is(err, routing.ErrNotFound) {
					t.Errorf("%v: FindPeer after Close: %v", mode, err)
				}
			}
		}
	})
}

func TestCloseOfRoutingIsBounded(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		all := routingOverlay(t, net, 5)
		for _, r := range all {
			if err := r.Provide(t.Context(), cidOf(t, "content"), true); err != nil {
				t.Fatal(err)
			}
		}
		closes := func(what string, r *tapestry.Routing, within time.Duration) {
			began := time.Now()
			if err := errors.Join(r.Close(), r.Close()); err != nil || time.Since(began) > within {
				t.Errorf("%s: %v after %v", what, err, time.Since(began))
			}
		}
		closes("with live peers", all[4], quickly)
		all[3].Host().Close()
		closes("after the host", all[3], quickly)
		net.Partition(2)
		closes("with silent peers", all[2], 3*time.Second)
	})
}

func TestProvideWithoutAnnouncingIsLocal(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		all := routingOverlay(t, net, 2, tapestry.WithProvideTTL(time.Minute))
		expect := func(err error, own int) {
			t.Helper()
			for i, want := range []int{own, 0} {
				if found, findErr := all[i].FindProviders(t.Context(), cidOf(t, "content")); len(found) != want || err != nil || findErr != nil {
					t.Fatalf("router %d finds %v; %v, %v", i, found, err, findErr)
				}
			}
		}
		expect(all[0].Provide(t.Context(), cidOf(t, "content"), false), 1)
		expect(all[0].Withdraw(t.Context(), cidOf(t, "content")), 0)
		expect(all[0].Provide(t.Context(), cidOf(t, "content"), false), 1)
		pass(time.Minute)
		expect(nil, 0)
	})
}

func TestSearchesOfALargeRoom(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		const limit = 20
		members := routingOverlay(t, net, 3, tapestry.WithLimits(tapestry.Limits{ServersPerGUID: limit}))
		client := func() *tapestry.Routing {
			return newRouting(t, net.Host(), tapestry.WithMode(tapestry.ModeClient), tapestry.WithSeeds(nodetest.Seeds(members[0].Host())))
		}
		advertise := func(count int) {
			for range count {
				if err := client().Provide(t.Context(), cidOf(t, "content"), true); err != nil {
					t.Fatal(err)
				}
			}
			pass(nodetest.SettleTime)
		}
		advertise(limit - 1)
		for name, r := range map[string]*tapestry.Routing{"member": members[1], "client": client()} {
			met := map[peer.ID]bool{}
			for range 100 {
				for p := range r.FindProvidersAsync(t.Context(), cidOf(t, "content"), 5) {
					met[p.ID] = true
				}
			}
			if all, err := r.FindProviders(t.Context(), cidOf(t, "content")); len(met) != limit-1 || len(all) != limit-1 || err != nil {
				t.Errorf("a %s has met %d providers, and lists %d; %v", name, len(met), len(all), err)
			}
		}
		advertise(4)
		if all, err := members[1].FindProviders(t.Context(), cidOf(t, "content")); len(all) < limit || !errors.Is(err, tapestry.ErrIncomplete) {
			t.Errorf("%d providers, %v", len(all), err)
		}
	})
}

func TestProgramsRelayLimitHolds(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		own := libp2p.EnableRelayService(relay.WithLimit(&relay.RelayLimit{Data: 1 << 20, Duration: time.Minute}))
		server := newRouting(t, net.Host(libp2p.EnableRelay(), own, tapestry.NATOptions()))
		client := newRouting(t, net.Host(), tapestry.WithMode(tapestry.ModeClient), tapestry.WithSeeds(nodetest.Seeds(server.Host())))
		pass(time.Second)
		got, err := relayclient.Reserve(t.Context(), client.Host(), *host.InfoFromHost(server.Host()))
		if err != nil || got.LimitData != 1<<20 || got.LimitDuration != time.Minute {
			t.Errorf("%+v, %v", got, err)
		}
	})
}
