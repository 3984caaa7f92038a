package join_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"

	"github.com/libp2p/go-libp2p/core/event"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/host/eventbus"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

// town is an overlay of some members, and one host behind a firewall, which is the last.
type town struct {
	t     *testing.T
	net   *p2ptest.Net
	hosts []host.Host
	nodes []*tapestry.Node
}

func newTown(t *testing.T, members int, hidden tapestry.Mode) *town {
	t.Helper()
	w := &town{t: t, net: p2ptest.NewNet(t, p2ptest.Config{Seed: 3, QUIC: true})}
	for range members {
		w.add(tapestry.ModeAuto)
	}
	w.net.Firewall(w.add(hidden))
	time.Sleep(nodetest.SettleTime) // bubble: that of the test
	return w
}

// add lets one more node join, and returns its number.
func (w *town) add(mode tapestry.Mode) int {
	w.t.Helper()
	h := w.net.Host(tapestry.HostOptions(tapestry.DefaultMaxLinks))
	n, err := tapestry.New(h, tapestry.WithMode(mode))
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { n.Close() })
	n.Handle(app, &nodetest.Echo{ID: n.ID()})
	w.hosts, w.nodes = append(w.hosts, h), append(w.nodes, n)
	var seeds []peer.AddrInfo
	if len(w.hosts) > 1 {
		seeds = append(seeds, *host.InfoFromHost(w.hosts[0]))
	}
	if err := nodetest.JoinAndWait(w.t.Context(), n, seeds...); err != nil {
		w.t.Fatal(err)
	}
	return len(w.hosts) - 1
}

// served demands that messages to g come from all nodes to one of them.
func (w *town) served(g tapestry.GUID, by *tapestry.Node, but ...tapestry.ID) {
	w.t.Helper()
	for i, n := range w.nodes {
		if slices.Contains(but, n.ID()) {
			continue
		}
		d, err := n.RouteToObject(w.t.Context(), g, app, []byte("hello"))
		if err != nil || !strings.HasPrefix(string(d.Reply), by.ID().Short()) {
			w.t.Errorf("from node %d: %q by %s, error %v", i, d.Reply, d.Replica.ID.Short(), err)
		}
	}
}

// uses reports whether any node has a use for another.
func (w *town) uses(id tapestry.ID) bool {
	return slices.ContainsFunc(w.nodes, func(n *tapestry.Node) bool {
		s := n.Status()
		return slices.Contains(s.LeafSet, id) || slices.ContainsFunc(s.Neighbors, func(nb tapestry.Neighbor) bool {
			return nb.ID == id && (nb.Mine != "none" || nb.Level >= 0)
		})
	})
}

// A host that nobody can dial publishes, is sent to, looks up, sends, loses a router, and takes
// back.
func TestAHostBehindAFirewallIsAClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTown(t, 12, tapestry.ModeClient)
		client, g, theirs := w.nodes[12], tapestry.GUIDFromBytes([]byte("mine")), tapestry.GUIDFromBytes([]byte("theirs"))
		s := client.Status()
		if s.State != "client" || s.Mode != "client" || !s.Ready || len(s.Routers) != 2 || w.uses(client.ID()) {
			t.Fatalf("%s, ready %v, %d routers, used %v", s.State, s.Ready, len(s.Routers), w.uses(client.ID()))
		}
		if err := errors.Join(client.PublishObject(t.Context(), g, app), w.nodes[4].PublishObject(t.Context(), theirs, app)); err != nil {
			t.Fatal(err)
		}
		w.served(g, client)
		w.served(theirs, w.nodes[4])
		for i, n := range w.nodes {
			if ids, err := nodetest.Replicas(t, n, g); err != nil || !slices.Equal(ids, []tapestry.ID{client.ID()}) {
				t.Errorf("node %d finds %v, error %v", i, ids, err)
			}
			if info, err := n.Routing().FindPeer(t.Context(), w.hosts[12].ID()); err != nil || len(info.Addrs) == 0 {
				t.Errorf("node %d finds the peer at %v, error %v", i, info.Addrs, err)
			}
		}
		router := s.Routers[0]
		lost := slices.IndexFunc(w.nodes, func(n *tapestry.Node) bool { return n.ID() == router })
		w.net.Crash(lost)
		time.Sleep(time.Minute) // bubble: that of the test
		w.served(g, client, router)
		if s := client.Status(); len(s.Routers) != 2 || slices.Contains(s.Routers, router) || w.uses(client.ID()) {
			t.Errorf("routers %v, used %v", s.Routers, w.uses(client.ID()))
		}
		if err := client.UnpublishObject(t.Context(), g, app); err != nil {
			t.Error(err)
		}
		for i, n := range w.nodes {
			if _, err := nodetest.Replicas(t, n, g); i != lost && !errors.Is(err, tapestry.ErrNotFound) {
				t.Errorf("node %d still finds it, error %v", i, err)
			}
		}
	})
}

// reach tells a host whether others can dial it.
func reach(t *testing.T, h host.Host, r network.Reachability) {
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

// A node is what its host finds out to be, and what it publishes stays published. Who never learns
// it is a server.
func TestANodeBecomesAClientWhenItsHostCannotBeDialed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTown(t, 8, tapestry.ModeAuto)
		for i, n := range w.nodes {
			if s := n.Status(); s.Mode != "server" || s.State != "active" {
				t.Errorf("node %d is %s, a %s", i, s.State, s.Mode)
			}
		}
		n, g := w.nodes[8], tapestry.GUIDFromBytes([]byte("mine"))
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
			reach(t, w.hosts[8], as.host)
			time.Sleep(nodetest.SettleTime) // bubble: that of the test
			if s := n.Status(); s.State != as.state || w.uses(n.ID()) != (as.state == "active") {
				t.Errorf("%v: the node is %s, used %v", as.host, s.State, w.uses(n.ID()))
			}
			w.served(g, n)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		if err := n.Leave(ctx); err != nil {
			t.Error(err)
		}
		reach(t, w.hosts[8], network.ReachabilityPublic)
		time.Sleep(nodetest.SettleTime) // bubble: that of the test
		if s := n.Status(); s.State != "idle" {
			t.Errorf("who has left is %s", s.State)
		}
	})
}

func TestAClientNeedsSomebodyToJoinBy(t *testing.T) {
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

func TestModesHaveNames(t *testing.T) {
	for _, m := range []tapestry.Mode{tapestry.ModeAuto, tapestry.ModeServer, tapestry.ModeClient} {
		if got, err := tapestry.ParseMode(m.String()); got != m || err != nil {
			t.Errorf("%v is read as %v, %v", m, got, err)
		}
	}
	if _, err := tapestry.ParseMode("leaf"); !errors.Is(err, tapestry.ErrOption) {
		t.Errorf("error %v", err)
	}
}
