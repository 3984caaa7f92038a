package members_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/event"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/p2p/host/eventbus"
	relayclient "github.com/libp2p/go-libp2p/p2p/protocol/circuitv2/client"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/p2p/hostconfig"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/service"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// withClients starts an overlay of members followed by clients.
func withClients(t *testing.T, hosts []host.Host, members int, opts ...tapestry.Option) (nodes []*tapestry.Node) {
	t.Helper()
	nodes = nodetest.Greeters(t, hosts[:members], opts...)
	for i, h := range hosts[members:] {
		n := nodetest.New(t, h, append([]tapestry.Option{tapestry.WithMode(tapestry.ModeClient)}, opts...)...)
		check(t, n.Join(t.Context(), *host.InfoFromHost(hosts[i%members])))
		nodes = append(nodes, n)
	}
	sleep(5 * time.Second)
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
				check(t, n.PublishObject(t.Context(), tapestry.GUID{1}, "count"))
			}
			checkReport := func(what string, want int, r tapestry.MulticastReport, err error) {
				t.Helper()
				if got := int(deliveries.Swap(0)); err != nil || got != want || r != (tapestry.MulticastReport{Reached: want, Handled: want}) {
					t.Errorf("%d members, %s: %+v and %d deliveries, want %d: %v", members, what, r, got, want, err)
				}
			}
			for _, from := range []*tapestry.Node{nodes[0], nodes[len(nodes)-1]} {
				r, err := from.RouteToAll(t.Context(), tapestry.GUID{1}, "count", nil)
				checkReport("RouteToAll", len(nodes), r, err)
				for _, client := range nodes[members:] {
					if _, err := from.RouteToNode(t.Context(), client.ID(), "count", nil, tapestry.Exactly); err != nil {
						t.Error(err)
					}
					for _, digits := range []int{0, 1, 40} {
						text := client.ID().String()[:digits]
						want := 0
						for _, n := range nodes {
							if strings.HasPrefix(n.ID().String(), text) {
								want++
							}
						}
						prefix, _ := tapestry.ParsePrefix(text)
						r, err := from.Multicast(t.Context(), prefix, "count", nil)
						checkReport("prefix "+text, want, r, err)
						if list, err := from.Nodes(t.Context(), prefix); err != nil || len(list.Nodes) != want || len(list.Missing) > 0 {
							t.Errorf("%d members, prefix %s: %+v, want %d nodes: %v", members, text, list, want, err)
						}
					}
				}
			}
			net.Crash(members)
			r, err := nodes[0].Multicast(t.Context(), tapestry.Everybody, "count", nil)
			r.Failed = 0 // The routers may not have noticed the crash in time.
			checkReport("after a client has crashed", len(nodes)-1, r, err)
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
		check(t, err)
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

// firewalledOverlay starts an overlay of members and one more node, which has the given mode and is
// behind a firewall.
func firewalledOverlay(t *testing.T, members int, mode tapestry.Mode) (*p2ptest.Net, []host.Host, []*tapestry.Node) {
	t.Helper()
	net := p2ptest.NewNet(t, p2ptest.Config{Seed: 3, QUIC: true})
	hosts := net.Hosts(members+1, untestedHost)
	nodes := nodetest.Star(t, hosts, nodetest.OnlyAt(members, tapestry.WithMode(mode)))
	nodetest.Echoes(nodes)
	net.Firewall(members)
	sleep(nodetest.SettleTime)
	return net, hosts, nodes
}

// checkServedBy checks that messages to g are delivered to the node by, from every node that is not
// listed in except.
func checkServedBy(t *testing.T, nodes []*tapestry.Node, g tapestry.GUID, by *tapestry.Node, except ...tapestry.ID) {
	t.Helper()
	for i, n := range nodes {
		if slices.Contains(except, n.ID()) {
			continue
		}
		d, err := n.RouteToObject(t.Context(), g, app, []byte("hello"))
		if err != nil || !strings.HasPrefix(string(d.Reply), by.ID().Short()) {
			t.Errorf("from node %d: %q by %s, error %v", i, d.Reply, d.Replica.ID.Short(), err)
		}
	}
}

// inTables reports whether any node has id in its leaf set or routing table, or otherwise uses it
// as a neighbor.
func inTables(nodes []*tapestry.Node, id tapestry.ID) bool {
	return slices.ContainsFunc(nodes, func(n *tapestry.Node) bool {
		s := n.Status()
		return slices.Contains(s.LeafSet, id) || slices.ContainsFunc(s.Neighbors, func(nb tapestry.Neighbor) bool {
			return nb.ID == id && (nb.Mine != "none" || nb.Level >= 0)
		})
	})
}

// A client behind a firewall can publish, receive and send messages, survive the crash of a router,
// and withdraw. It never appears in the routing tables of members.
func TestClientBehindFirewall(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net, hosts, nodes := firewalledOverlay(t, 12, tapestry.ModeClient)
		client := nodes[12]
		g := tapestry.GUIDFromBytes([]byte("mine"))
		theirs := tapestry.GUIDFromBytes([]byte("theirs"))
		s := client.Status()
		if s.State != "client" || s.Mode != "client" || !s.Ready || len(s.Routers) != 2 || inTables(nodes, client.ID()) {
			t.Fatalf("%s, ready %v, %d routers, used %v", s.State, s.Ready, len(s.Routers), inTables(nodes, client.ID()))
		}
		check(t, errors.Join(client.PublishObject(t.Context(), g, app), nodes[4].PublishObject(t.Context(), theirs, app)))
		checkServedBy(t, nodes, g, client)
		checkServedBy(t, nodes, theirs, nodes[4])
		for i, n := range nodes {
			if ids, err := nodetest.Replicas(t, n, g); err != nil || !slices.Equal(ids, []tapestry.ID{client.ID()}) {
				t.Errorf("node %d finds %v, error %v", i, ids, err)
			}
			if info, err := n.Routing().FindPeer(t.Context(), hosts[12].ID()); err != nil || len(info.Addrs) == 0 {
				t.Errorf("node %d finds the peer at %v, error %v", i, info.Addrs, err)
			}
		}
		router := s.Routers[0]
		lost := slices.IndexFunc(nodes, func(n *tapestry.Node) bool { return n.ID() == router })
		net.Crash(lost)
		time.Sleep(time.Minute)
		checkServedBy(t, nodes, g, client, router)
		if s := client.Status(); len(s.Routers) != 2 || slices.Contains(s.Routers, router) || inTables(nodes, client.ID()) {
			t.Errorf("routers %v, used %v", s.Routers, inTables(nodes, client.ID()))
		}
		if err := client.UnpublishObject(t.Context(), g, app); err != nil {
			t.Error(err)
		}
		for i, n := range nodes {
			if _, err := nodetest.Replicas(t, n, g); i != lost && !errors.Is(err, tapestry.ErrNotFound) {
				t.Errorf("node %d still finds it, error %v", i, err)
			}
		}
	})
}

// untestedHost is like a daemon's host, but dials nobody back. Among such hosts, a node believes
// what setReachability says.
var untestedHost = libp2p.ChainOptions(nodetest.HostWithoutAutoNAT, hostconfig.Dedicated)

// setReachability emits the event by which libp2p reports whether h can be dialed.
func setReachability(t *testing.T, h host.Host, r network.Reachability) {
	t.Helper()
	emitter, err := h.EventBus().Emitter(new(event.EvtLocalReachabilityChanged), eventbus.Stateful)
	check(t, err)
	defer emitter.Close()
	check(t, emitter.Emit(event.EvtLocalReachabilityChanged{Reachability: r}))
}

// In ModeAuto, a node starts as a server and then follows its host's reachability, if no member
// can test that. Its objects stay published across mode changes.
func TestModeAutoFollowsReachability(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, hosts, nodes := firewalledOverlay(t, 8, tapestry.ModeAuto)
		for i, n := range nodes {
			if s := n.Status(); s.Mode != "server" || s.State != "active" {
				t.Errorf("node %d is %s, a %s", i, s.State, s.Mode)
			}
		}
		n := nodes[8]
		g := tapestry.GUIDFromBytes([]byte("mine"))
		check(t, n.PublishObject(t.Context(), g, app))
		for _, as := range []struct {
			host  network.Reachability
			state string
		}{
			{network.ReachabilityPrivate, "client"}, {network.ReachabilityUnknown, "client"},
			{network.ReachabilityPublic, "active"}, {network.ReachabilityPrivate, "client"},
		} {
			setReachability(t, hosts[8], as.host)
			time.Sleep(nodetest.SettleTime)
			if s := n.Status(); s.State != as.state || inTables(nodes, n.ID()) != (as.state == "active") {
				t.Errorf("%v: the node is %s, used %v", as.host, s.State, inTables(nodes, n.ID()))
			}
			checkServedBy(t, nodes, g, n)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		if err := n.Leave(ctx); err != nil {
			t.Error(err)
		}
		setReachability(t, hosts[8], network.ReachabilityPublic)
		time.Sleep(nodetest.SettleTime)
		if s := n.Status(); s.State != "idle" {
			t.Errorf("state after Leave is %s, want idle", s.State)
		}
	})
}

func TestClientNeedsSeeds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := nodetest.New(t, p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Host(), tapestry.WithMode(tapestry.ModeClient))
		if err := n.Join(t.Context()); !errors.Is(err, tapestry.ErrNoSeeds) {
			t.Errorf("error %v", err)
		}
	})
}

func TestClientWithoutRouterNamesTheCause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const cause = "none of its routers"
		o := tapestrytest.NewOverlay()
		defer o.Close()
		member, client := o.Add("a"), o.Add("a", tapestry.WithMode(tapestry.ModeClient))
		timeout := func(d time.Duration) context.Context {
			ctx, cancel := context.WithTimeout(t.Context(), d)
			t.Cleanup(cancel)
			return ctx
		}
		g := tapestry.GUIDFromBytes([]byte("object"))
		if err := client.PublishObject(timeout(0), g, "app"); err == nil || strings.Contains(err.Error(), cause) {
			t.Errorf("with a router: %v", err)
		}
		o.Kill(member)
		_, dialed := service.NewDialer(client).DialContext(timeout(5*time.Second), "tcp", "web")
		if !os.IsTimeout(dialed) && !errors.Is(dialed, tapestry.ErrBusy) {
			t.Errorf("%v is no timeout", dialed)
		}
		_, routed := client.RouteToObject(timeout(5*time.Second), g, "other", nil)
		sleep(time.Hour)
		published := client.PublishObject(timeout(5*time.Second), g, "app")
		for _, err := range []error{dialed, routed, published} {
			isBusy := errors.Is(err, tapestry.ErrBusy) // Unanswered requests can fill the congestion window.
			if (!errors.Is(err, context.DeadlineExceeded) && !isBusy) || strings.Count(err.Error(), cause) != 1 {
				t.Errorf("without a router: %v", err)
			}
		}
	})
}
