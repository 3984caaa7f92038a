package node_test

import (
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"google.golang.org/protobuf/proto"
)

// client adds a host that cannot be dialed, and joins it as a client with the first host as its
// seed.
func (n *net) client() *host {
	n.t.Helper()
	n.private = true
	h := n.add()
	n.private = false
	o := h.do(30*time.Second, func(c env.Call) env.Local {
		return &env.JoinRequest{Call: c, Seeds: []idspace.ID{n.hosts[0].id}, Client: true}
	})
	if o.Status != env.OK {
		n.t.Fatalf("client: %v %s", o.Status, o.Error)
	}
	return h
}

// routers returns the routers that the client h uses.
func (h *host) routers() (ids []idspace.ID) {
	for _, nb := range h.node.Status(h.Now()).Neighbors {
		if nb.Mine != wire.Use_USE_NONE {
			ids = append(ids, nb.ID)
		}
	}
	return ids
}

// known returns the hosts that have h in their routing tables.
func (n *net) known(h *host) (by []idspace.ID) {
	for _, other := range n.hosts {
		if t := other.node.Tables(); t.Map.Has(h.id) || t.Leaves.Has(h.id) {
			by = append(by, other.id)
		}
	}
	return by
}

// A client, which cannot be dialed, uses two routers. Through them it must be able to publish
// objects, be located and receive messages. It must not appear in any routing table.
func TestClientServesThroughRouters(t *testing.T) {
	t.Parallel()
	n := newNet(t, 1)
	n.overlay(40)
	c := n.client()
	n.run(time.Minute)
	if got := c.routers(); len(got) != 2 {
		t.Fatalf("%d routers", len(got))
	}
	if by := n.known(c); len(by) > 0 {
		t.Errorf("%d nodes know the client", len(by))
	}
	if o := c.publish(guid(0)); o.Status != env.OK {
		t.Fatalf("publish: %v", o.Status)
	}
	for _, h := range n.hosts[:40] {
		if o := h.send(guid(0), "ping"); o.Status != env.OK || string(o.Reply) != "ping" || o.Replica.Server != c.id {
			t.Errorf("from %s: %v %q by %s", h.id.Short(), o.Status, o.Reply, o.Replica.Server.Short())
		}
		if o := h.locate(guid(0)); o.Status != env.OK || len(o.Replicas) != 1 || o.Replicas[0].Server != c.id {
			t.Errorf("%s finds %v, %d servers", h.id.Short(), o.Status, len(o.Replicas))
		}
	}
	n.hosts[7].publish(guid(1))
	if o := c.send(guid(1), "ping"); o.Status != env.OK || o.Replica.Server != n.hosts[7].id {
		t.Errorf("the client's message: %v", o.Status)
	}
	if got := c.routers(); len(got) != 2 {
		t.Fatalf("%d routers", len(got))
	}
	if !slices.Equal(n.known(c), nil) {
		t.Error("the client is in a routing table")
	}
}

// reaches checks that every live node can send a message to an object of the client c. It tries
// both modes: at-most-once, and raced (one copy towards each root).
func (n *net) reaches(c *host, object int) {
	n.t.Helper()
	for _, h := range n.hosts {
		if h == c || h.down {
			continue
		}
		if o := h.send(guid(object), "ping"); o.Status != env.OK || o.Replica.Server != c.id {
			n.t.Errorf("from %s: %v", h.id.Short(), o.Status)
		}
		if o := h.race(guid(object), "ping"); o.Status != env.OK || o.Replica.Server != c.id {
			n.t.Errorf("raced from %s: %v", h.id.Short(), o.Status)
		}
	}
}

func TestClientSurvivesRouterCrashes(t *testing.T) {
	t.Parallel()
	n := newNet(t, 2)
	n.overlay(30)
	c := n.client()
	n.run(time.Minute)
	c.publish(guid(0))
	for range 3 {
		n.byID[c.routers()[0]].crash()
		n.run(3 * time.Second)
		n.reaches(c, 0)
		n.run(30 * time.Second)
		if got := c.routers(); len(got) != 2 {
			t.Fatalf("%d routers", len(got))
		}
	}
	for _, r := range c.routers() { // crash both routers simultaneously
		n.byID[r].crash()
	}
	n.run(time.Minute)
	n.reaches(c, 0)
}

func TestClientWithdraw(t *testing.T) {
	t.Parallel()
	n := newNet(t, 3)
	n.overlay(30)
	c := n.client()
	c.publish(guid(0))
	n.reaches(c, 0)
	if o := c.unpublish(guid(0)); o.Status != env.OK {
		t.Fatalf("unpublish: %v", o.Status)
	}
	for _, h := range n.hosts[:30] {
		if o := h.locate(guid(0)); o.Status != env.Absent {
			t.Errorf("%s finds %v", h.id.Short(), o.Status)
		}
	}
}

// Clients have a limit of their own. They take none of a member's links, also when it gets more
// neighbors later.
func TestClientsAreBounded(t *testing.T) {
	t.Parallel()
	n := newNet(t, 4)
	n.config = func(c *node.Config) { c.Links.Cap, c.Links.Clients = 16, 20 }
	n.overlay(2)
	var clients []*host
	for range 20 {
		clients = append(clients, n.client())
	}
	n.private = true
	refused := n.add()
	n.private = false
	if o := refused.do(time.Minute, func(c env.Call) env.Local {
		return &env.JoinRequest{Call: c, Seeds: []idspace.ID{n.hosts[0].id}, Client: true}
	}); o.Status == env.OK {
		t.Errorf("a client beyond the limit has the routers %v", refused.routers())
	}
	n.overlay(4)
	n.run(2 * time.Minute)
	for _, h := range n.hosts[:2] {
		if members := len(h.node.LinkedMembers()); h.clients() > 20 || h.clients() < 10 || members != 5 {
			t.Errorf("%s has %d clients and %d members", h.id.Short(), h.clients(), members)
		}
	}
	for i, c := range clients {
		if o := c.publish(guid(i)); o.Status != env.OK {
			t.Errorf("publish: %v by %d routers", o.Status, len(c.routers()))
		}
	}
}

// With the default limits, two members serve up to 1280 clients, and still admit a third.
func TestManyClients(t *testing.T) {
	t.Parallel()
	n := newNet(t, 1)
	n.overlay(2)
	n.hosts[1].publish(guid(0))
	var clients []*host
	for range sizetest.Of(600, 600, 1280) { // more than a member has records of other nodes
		clients = append(clients, n.client())
	}
	n.overlay(1)
	if got := n.hosts[0].node.LinkedMembers(); len(got) != 2 {
		t.Errorf("the first member has the neighbors %v", got)
	}
	for i, c := range clients {
		if o := c.locateFirst(guid(0)); o.Status != env.OK {
			t.Fatalf("client %d: %v", i, o.Status)
		}
	}
}

func (h *host) clients() (count int) {
	for _, nb := range h.node.Status(h.Now()).Neighbors {
		if nb.Client {
			count++
		}
	}
	return count
}

// A node switches between client and member mode, and its object must be reachable again shortly
// after each switch. This must hold although its old pointers still name its former routers for a
// while.
func TestClientModeSwitch(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Regressions[uint64](5, 33, 41, 46), func(t *testing.T, seed uint64) {
		n := newNet(t, seed)
		n.overlay(30)
		c := n.client()
		c.publish(guid(0))
		for _, client := range []bool{false, true, false} {
			n.change(c, client)
		}
	})
}

// change makes c leave and rejoin as a client or a member, and checks that all nodes can reach it.
func (n *net) change(c *host, client bool) {
	n.t.Helper()
	o := c.do(15*time.Second, func(call env.Call) env.Local { return &env.LeaveRequest{Call: call, Return: true} })
	if o.Status != env.OK {
		n.t.Fatalf("leave: %v", o.Status)
	}
	c.private = client
	c.renew(client)
	o = c.do(30*time.Second, func(call env.Call) env.Local {
		return &env.JoinRequest{Call: call, Seeds: []idspace.ID{n.hosts[3].id}, Client: client}
	})
	if o.Status != env.OK {
		n.t.Fatalf("client %v: %v %s", client, o.Status, o.Error)
	}
	n.run(5 * time.Second)
	n.reaches(c, 0)
	n.run(30 * time.Second)
	if by := n.known(c); client != (len(by) == 0) {
		n.t.Errorf("client %v: known by %d", client, len(by))
	}
}

// renew gives the host a new generation and lease. It closes the host's links, so that peers get
// the new record in a Hello when the links are reopened.
func (h *host) renew(client bool) {
	chain := lease.New([4]uint64{h.rng.Uint64()})
	anchor := chain.Anchor()
	h.sign(func(r *wire.NodeRecord) {
		r.Generation, r.Client, r.Lease, r.Routers = r.Generation+1, client, anchor[:], nil
	})
	h.local(&env.SelfChanged{Record: h.record, Lease: chain})
	for id := range h.open {
		delete(h.open, id)
		delete(h.net.byID[id].open, h.id)
	}
}

// sign applies change to the host's node record and installs the new version.
func (h *host) sign(change func(*wire.NodeRecord)) {
	rec, err := h.record.Node()
	if err != nil {
		h.net.t.Fatal(err)
	}
	rec.Version++
	change(rec)
	payload, err := proto.Marshal(rec)
	if err != nil {
		h.net.t.Fatal(err)
	}
	h.record = sealed(wire.NodeKind, payload, h.record.PublicKey)
	h.local(&env.SelfChanged{Record: h.record})
}

// A client that was cut off from the network keeps redialing its routers. It must be reachable
// again as soon as it has reconnected to one router.
func TestClientReconnectsAfterOutage(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Seeds(20, sizetest.Of(1, 2, 4)), func(t *testing.T, seed uint64) {
		n := newNet(t, seed)
		n.overlay(25)
		c := n.client()
		c.publish(guid(0))
		for _, x := range []struct{ away, soon time.Duration }{{10 * time.Second, 8 * time.Second}, {time.Minute, 8 * time.Second}, {5 * time.Minute, 16 * time.Second}} {
			c.away = true
			for end := n.now.Add(x.away); n.now < end; n.run(time.Second) {
				n.hosts[n.rng.IntN(25)].locate(guid(0)) // traffic lets the overlay detect the absence
			}
			c.away = false
			n.run(x.soon)
			n.reaches(c, 0)
		}
	})
}

// Wherever a client's ID lies on the ring, the client must be reachable right after joining, after
// one of its routers has died, and minutes later.
func TestClientIsReachableAtAnyPosition(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Seeds(10, sizetest.Of(1, 2, 6)), func(t *testing.T, seed uint64) {
		n := newNet(t, seed)
		n.overlay(25)
		c := n.client()
		c.publish(guid(0))
		n.reaches(c, 0)
		n.run(5 * time.Second)
		n.byID[c.routers()[seed%2]].crash()
		n.run(5 * time.Second)
		n.reaches(c, 0)
		n.run(4 * time.Minute)
		n.reaches(c, 0)
		if o := c.unpublish(guid(0)); o.Status != env.OK || len(n.known(c)) > 0 {
			t.Errorf("seed %d: %v, known by %d", seed, o.Status, len(n.known(c)))
		}
	})
}
