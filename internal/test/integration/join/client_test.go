package join_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	relayclient "github.com/libp2p/go-libp2p/p2p/protocol/circuitv2/client"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// withClients starts an overlay of members followed by clients.
func withClients(t *testing.T, hosts []host.Host, members int, opts ...tapestry.Option) (nodes []*tapestry.Node) {
	t.Helper()
	nodes = nodetest.Greeters(t, hosts[:members], opts...)
	for i, h := range hosts[members:] {
		n := newNode(t, h, append([]tapestry.Option{tapestry.WithMode(tapestry.ModeClient)}, opts...)...)
		if err := n.Join(t.Context(), *host.InfoFromHost(hosts[i%members])); err != nil {
			t.Fatal(err)
		}
		nodes = append(nodes, n)
	}
	time.Sleep(5 * time.Second) // bubble: the callers run in one
	return nodes
}

func TestClientsAreReachedAndCounted(t *testing.T) {
	t.Parallel()
	for _, members := range []int{1, 20} {
		synctest.Test(t, func(t *testing.T) {
			net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
			// The roots list too few servers, so RouteToAll multicasts.
			nodes := withClients(t, net.Hosts(members+6), members, tapestry.WithLimits(tapestry.Limits{ServersPerGUID: 4}))
			var deliveries atomic.Int32
			for _, n := range nodes {
				n.Handle("count", tapestry.HandlerFunc(func(_ context.Context, m tapestry.Message) ([]byte, error) {
					if m.Multicast {
						deliveries.Add(1)
					}
					return nil, nil
				}))
				if err := n.PublishObject(t.Context(), tapestry.GUID{1}, "count"); err != nil {
					t.Fatal(err)
				}
			}
			check := func(what string, want int, r tapestry.MulticastReport, err error) {
				t.Helper()
				if got := int(deliveries.Swap(0)); err != nil || got != want || r != (tapestry.MulticastReport{Reached: want, Handled: want}) {
					t.Errorf("%d members, %s: %+v and %d deliveries, want %d: %v", members, what, r, got, want, err)
				}
			}
			for _, from := range []*tapestry.Node{nodes[0], nodes[len(nodes)-1]} {
				r, err := from.RouteToAll(t.Context(), tapestry.GUID{1}, "count", nil)
				check("RouteToAll", len(nodes), r, err)
				for _, client := range nodes[members:] {
					if _, err := from.RouteToNode(t.Context(), client.ID(), "count", nil, tapestry.Exactly); err != nil {
						t.Error(err)
					}
					for _, digits := range []int{0, 1, 40} {
						text, want := client.ID().String()[:digits], 0
						for _, n := range nodes {
							if strings.HasPrefix(n.ID().String(), text) {
								want++
							}
						}
						prefix, _ := tapestry.ParsePrefix(text)
						r, err := from.Multicast(t.Context(), prefix, "count", nil)
						check("prefix "+text, want, r, err)
						if list, err := from.Nodes(t.Context(), prefix); err != nil || len(list.Nodes) != want || len(list.Missing) > 0 {
							t.Errorf("%d members, prefix %s: %+v, want %d nodes: %v", members, text, list, want, err)
						}
					}
				}
			}
			net.Crash(members)
			r, err := nodes[0].Multicast(t.Context(), tapestry.Everybody, "count", nil)
			r.Failed = 0 // The routers may not have noticed the crash in time.
			check("after a client has crashed", len(nodes)-1, r, err)
		})
	}
}

// relayedOverlay starts four members, and two clients that cannot reach each other directly.
func relayedOverlay(t *testing.T, opts ...tapestry.Option) (net *p2ptest.Net, hosts []host.Host, nodes []*tapestry.Node) {
	t.Helper()
	net = p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
	hosts = net.Hosts(6, tapestry.HostOptions(tapestry.DefaultMaxLinks), libp2p.EnableRelay())
	net.Cut(4, 5)
	net.Cut(5, 4)
	return net, hosts, withClients(t, hosts, 4, append([]tapestry.Option{tapestry.WithoutPortMapping()}, opts...)...)
}

func TestRelayLimits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, _, nodes := relayedOverlay(t, tapestry.WithRelayLimits(1<<20, time.Hour))
		serveZeros(t, nodes[4], 700<<10)
		serveZeros(t, nodes[5], 2<<20)
		for range 3 { // Earlier streams must not count against later ones.
			if n, err := fetchZeros(t.Context(), nodes[5], nodes[4].ID()); err != nil || n != 700<<10 {
				t.Fatalf("%d bytes: %v", n, err)
			}
		}
		if conns := nodes[5].Status().Connections; !slices.ContainsFunc(conns, func(c tapestry.Connection) bool { return c.ID == nodes[4].ID() && c.Path == "relayed" }) {
			t.Errorf("%+v", conns)
		}
		_, err := fetchZeros(t.Context(), nodes[4], nodes[5].ID())
		if limit := new(tapestry.RelayLimitError); !errors.As(err, &limit) || !strings.Contains(err.Error(), "1 MiB and 1h0m0s") {
			t.Errorf("got %v, want a RelayLimitError", err)
		}
	})
}

func TestRelayServesOnlyMembers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net, hosts, nodes := relayedOverlay(t, tapestry.WithSecret(oldSecret))
		info, err := nodes[5].Routing().FindPeer(t.Context(), hosts[4].ID())
		if err != nil {
			t.Fatal(err)
		}
		info.Addrs = slices.DeleteFunc(info.Addrs, func(a multiaddr.Multiaddr) bool { return !strings.Contains(a.String(), "p2p-circuit") })
		stranger := net.Host(libp2p.EnableRelay())
		if err := stranger.Connect(t.Context(), info); !strings.Contains(fmt.Sprint(err), "PERMISSION_DENIED") {
			t.Errorf("a stranger connects through %v: %v", info.Addrs, err)
		}
		if _, err := relayclient.Reserve(t.Context(), stranger, *host.InfoFromHost(hosts[0])); !strings.Contains(fmt.Sprint(err), "PERMISSION_DENIED") {
			t.Errorf("a stranger reserves: %v", err)
		}
		// Other protocols on a member's host can use the relays.
		if err := hosts[5].Connect(network.WithAllowLimitedConn(t.Context(), "test"), info); err != nil {
			t.Error(err)
		}
	})
}

// Without a relay, a client dials the member that wants to fetch from it.
func TestClientWithoutRelayDialsBack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		hosts := append(net.Hosts(5), net.Host(libp2p.AddrsFactory(func([]multiaddr.Multiaddr) []multiaddr.Multiaddr { return nil })))
		nodes := withClients(t, hosts, 5)
		serveZeros(t, nodes[5], 1<<20)
		for i, n := range nodes[:5] {
			if !slices.Contains(nodes[5].Status().Routers, n.ID()) {
				hosts[i].Network().ClosePeer(hosts[5].ID())
				hosts[i].Peerstore().ClearAddrs(hosts[5].ID())
			}
			if size, err := fetchZeros(t.Context(), n, nodes[5].ID()); err != nil || size != 1<<20 {
				t.Errorf("member %d: %d bytes: %v", i, size, err)
			}
		}
	})
}
