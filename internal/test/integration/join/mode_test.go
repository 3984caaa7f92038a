package join_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/event"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/host/eventbus"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// firewalledOverlay is an overlay whose last host is behind a firewall.
type firewalledOverlay struct {
	t     *testing.T
	net   *p2ptest.Net
	hosts []host.Host
	nodes []*tapestry.Node
}

func newFirewalledOverlay(t *testing.T, members int, hidden tapestry.Mode) *firewalledOverlay {
	t.Helper()
	o := &firewalledOverlay{t: t, net: p2ptest.NewNet(t, p2ptest.Config{Seed: 3, QUIC: true})}
	for range members {
		o.add(tapestry.ModeAuto)
	}
	o.net.Firewall(o.add(hidden))
	time.Sleep(nodetest.SettleTime) // bubble: virtual time of the calling test
	return o
}

// add joins one more node and returns its index.
func (o *firewalledOverlay) add(mode tapestry.Mode) int {
	o.t.Helper()
	h := o.net.Host(tapestry.HostOptions(tapestry.DefaultMaxLinks))
	n, err := tapestry.New(h, tapestry.WithMode(mode))
	if err != nil {
		o.t.Fatal(err)
	}
	o.t.Cleanup(func() { n.Close() })
	n.Handle(app, &nodetest.Echo{ID: n.ID()})
	o.hosts, o.nodes = append(o.hosts, h), append(o.nodes, n)
	var seeds []peer.AddrInfo
	if len(o.hosts) > 1 {
		seeds = append(seeds, *host.InfoFromHost(o.hosts[0]))
	}
	if err := nodetest.JoinAndWait(o.t.Context(), n, seeds...); err != nil {
		o.t.Fatal(err)
	}
	return len(o.hosts) - 1
}

// checkServedBy checks that messages to g are delivered to the node by, from every node that is not
// listed in except.
func (o *firewalledOverlay) checkServedBy(g tapestry.GUID, by *tapestry.Node, except ...tapestry.ID) {
	o.t.Helper()
	for i, n := range o.nodes {
		if slices.Contains(except, n.ID()) {
			continue
		}
		d, err := n.RouteToObject(o.t.Context(), g, app, []byte("hello"))
		if err != nil || !strings.HasPrefix(string(d.Reply), by.ID().Short()) {
			o.t.Errorf("from node %d: %q by %s, error %v", i, d.Reply, d.Replica.ID.Short(), err)
		}
	}
}

// inTables reports whether any node has id in its leaf set or routing table, or otherwise uses it
// as a neighbor.
func (o *firewalledOverlay) inTables(id tapestry.ID) bool {
	return slices.ContainsFunc(o.nodes, func(n *tapestry.Node) bool {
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
		o := newFirewalledOverlay(t, 12, tapestry.ModeClient)
		client, g, theirs := o.nodes[12], tapestry.GUIDFromBytes([]byte("mine")), tapestry.GUIDFromBytes([]byte("theirs"))
		s := client.Status()
		if s.State != "client" || s.Mode != "client" || !s.Ready || len(s.Routers) != 2 || o.inTables(client.ID()) {
			t.Fatalf("%s, ready %v, %d routers, used %v", s.State, s.Ready, len(s.Routers), o.inTables(client.ID()))
		}
		if err := errors.Join(client.PublishObject(t.Context(), g, app), o.nodes[4].PublishObject(t.Context(), theirs, app)); err != nil {
			t.Fatal(err)
		}
		o.checkServedBy(g, client)
		o.checkServedBy(theirs, o.nodes[4])
		for i, n := range o.nodes {
			if ids, err := nodetest.Replicas(t, n, g); err != nil || !slices.Equal(ids, []tapestry.ID{client.ID()}) {
				t.Errorf("node %d finds %v, error %v", i, ids, err)
			}
			if info, err := n.Routing().FindPeer(t.Context(), o.hosts[12].ID()); err != nil || len(info.Addrs) == 0 {
				t.Errorf("node %d finds the peer at %v, error %v", i, info.Addrs, err)
			}
		}
		router := s.Routers[0]
		lost := slices.IndexFunc(o.nodes, func(n *tapestry.Node) bool { return n.ID() == router })
		o.net.Crash(lost)
		time.Sleep(time.Minute)
		o.checkServedBy(g, client, router)
		if s := client.Status(); len(s.Routers) != 2 || slices.Contains(s.Routers, router) || o.inTables(client.ID()) {
			t.Errorf("routers %v, used %v", s.Routers, o.inTables(client.ID()))
		}
		if err := client.UnpublishObject(t.Context(), g, app); err != nil {
			t.Error(err)
		}
		for i, n := range o.nodes {
			if _, err := nodetest.Replicas(t, n, g); i != lost && !errors.Is(err, tapestry.ErrNotFound) {
				t.Errorf("node %d still finds it, error %v", i, err)
			}
		}
	})
}

// setReachability emits the event by which libp2p reports whether h can be dialed.
func setReachability(t *testing.T, h host.Host, r network.Reachability) {
	t.Helper()
	emitter, err := h.EventBus().Emitter(new(event.EvtLocalReachabilityChanged), eventbus.Stateful)
	if err != nil {
		t.Fatal(err)
	}
	defer emitter.Close()
	if err := emitter.Emit(event.EvtLocalReachabilityChanged{Reachability: r}); err != nil {
		t.Fatal(err)
	}
}

// In ModeAuto, a node starts as a server and then follows its host's reachability. Its objects stay
// published across mode changes.
func TestModeAutoFollowsReachability(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := newFirewalledOverlay(t, 8, tapestry.ModeAuto)
		for i, n := range o.nodes {
			if s := n.Status(); s.Mode != "server" || s.State != "active" {
				t.Errorf("node %d is %s, a %s", i, s.State, s.Mode)
			}
		}
		n, g := o.nodes[8], tapestry.GUIDFromBytes([]byte("mine"))
		if err := n.PublishObject(t.Context(), g, app); err != nil {
			t.Fatal(err)
		}
		for _, as := range []struct {
			host  network.Reachability
			state string
		}{
			{network.ReachabilityPrivate, "client"}, {network.ReachabilityUnknown, "client"},
			{network.ReachabilityPublic, "active"}, {network.ReachabilityPrivate, "client"},
		} {
			setReachability(t, o.hosts[8], as.host)
			time.Sleep(nodetest.SettleTime)
			if s := n.Status(); s.State != as.state || o.inTables(n.ID()) != (as.state == "active") {
				t.Errorf("%v: the node is %s, used %v", as.host, s.State, o.inTables(n.ID()))
			}
			o.checkServedBy(g, n)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		if err := n.Leave(ctx); err != nil {
			t.Error(err)
		}
		setReachability(t, o.hosts[8], network.ReachabilityPublic)
		time.Sleep(nodetest.SettleTime)
		if s := n.Status(); s.State != "idle" {
			t.Errorf("state after Leave is %s, want idle", s.State)
		}
	})
}

func TestClientNeedsSeeds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n, err := tapestry.New(p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Host(), tapestry.WithMode(tapestry.ModeClient))
		if err != nil {
			t.Fatal(err)
		}
		defer n.Close()
		if err := n.Join(t.Context()); !errors.Is(err, tapestry.ErrNoSeeds) {
			t.Errorf("error %v", err)
		}
	})
}
