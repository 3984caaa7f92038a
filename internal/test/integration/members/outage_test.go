package members_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	record "github.com/libp2p/go-libp2p-record"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/routing"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// A home has laptops, which are clients of the public nodes that follow them in the fleet. Laptop
// fixedClient has ModeClient.
type home struct {
	*fleet
	down bool // the uplink
}

const (
	laptops     = 4
	fixedClient = 3
	// outageSettleTime is how long the laptops may take to adapt to a change of the uplink.
	outageSettleTime = 45 * time.Second
)

func newHome(t *testing.T, seed uint64, public int) *home {
	h := &home{fleet: newFleet(t, seed, laptops+public)}
	for i := range h.nodes {
		h.boot((laptops + i) % len(h.nodes))
	}
	sleep(outageSettleTime)
	h.checkRoles()
	return h
}

func (h *home) boot(i int) {
	opts := []tapestry.Option{tapestry.WithSecret(oldSecret), withSeeds(h.t, addressOf(h.hosts[laptops]))}
	opts = append(opts, tapestry.WithValidator(record.NamespacedValidator{"v": nodetest.Greatest{}}))
	if i == fixedClient {
		opts = append(opts, tapestry.WithMode(tapestry.ModeClient))
	}
	if i == 0 { // This one knows before it joins.
		setReachability(h.t, h.hosts[i], network.ReachabilityPrivate)
	}
	h.start(i, opts...)
	if i < laptops && !h.down {
		setReachability(h.t, h.hosts[i], network.ReachabilityPrivate)
	}
}

func (h *home) setUplink(down bool) {
	h.down = down
	h.HealPartitions()
	if down {
		h.Partition(0, 1, 2, fixedClient)
	}
}

func (h *home) checkRoles() {
	h.t.Helper()
	for i, n := range h.nodes[:laptops] {
		s := n.Status()
		if !s.Ready || (s.Mode == "client") != (!h.down || i == fixedClient) || nodetest.HasCondition(n, "cut_off") != h.down {
			h.t.Fatalf("uplink down: %v; laptop %d is a %s with %d links and %v", h.down, i, s.Mode, s.Links, s.Conditions)
		}
	}
}

// checkLookups compares lookups with servers, which has -1 for a withdrawn object.
func (h *home) checkLookups(servers []int, random *rand.Rand) {
	h.t.Helper()
	for object, server := range servers {
		from := random.IntN(len(h.nodes))
		if h.down {
			from %= laptops
		}
		var want error
		switch {
		case h.down && (server < 0 || server >= laptops):
			want = tapestry.ErrUnknown
		case server < 0:
			want = tapestry.ErrNotFound
		}
		ids, err := nodetest.Replicas(h.t, h.nodes[from], nodetest.Object(object))
		if server >= laptops && err == nil { // A laptop may hold its pointer from an earlier merge.
			want = nil
		}
		if !errors.Is(err, want) || (err == nil && ids[0] != h.nodes[server].ID()) {
			h.t.Errorf("uplink down: %v; node %d finds object %d of node %d at %v: %v, want %v", h.down, from, object, server, ids, err, want)
		}
	}
}

// Laptops that have never exchanged anything go through random outages, flaps and restarts.
func TestOutageRandomHistories(t *testing.T) {
	t.Parallel()
	for _, seed := range sizetest.Search(t, 0, sizetest.Of(1, 2, 2)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				random := rand.New(rand.NewPCG(seed, 0))
				h := newHome(t, seed, 1+int(seed%3))
				var servers []int
				publish := func(i int) {
					check(t, h.nodes[i].PublishObject(t.Context(), nodetest.Object(len(servers)), app))
					servers = append(servers, i)
				}
				publish(laptops)
				for range 4 {
					publish(random.IntN(laptops))
					publish(random.IntN(laptops))
					if object := 1 + random.IntN(len(servers)-1); servers[object] >= 0 {
						check(t, h.nodes[servers[object]].UnpublishObject(t.Context(), nodetest.Object(object), app))
						servers[object] = -1
					}
					for range 1 + 2*random.IntN(3) {
						time.Sleep(time.Duration(random.IntN(25_000)) * time.Millisecond)
						h.setUplink(!h.down)
					}
					if i := random.IntN(2 * laptops); i < laptops {
						time.Sleep(time.Duration(random.IntN(60)) * time.Second)
						t.Logf("laptop %d restarts; uplink down: %v", i, h.down)
						h.stop(i)
						h.move(i, i)
						h.boot(i)
					}
					time.Sleep(outageSettleTime)
					h.checkRoles()
					h.checkLookups(servers, random)
				}
			})
		})
	}
}

func TestOutageKeepsRegistersAndValues(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHome(t, 1, 1)
		public := h.nodes[laptops]
		lead := func(n *tapestry.Node, members ...tapestry.ID) error {
			r, err := n.Register(within(t, 15*time.Second), "leader", members...)
			if err != nil {
				return err
			}
			return nodetest.ErrorOf(r.Lead(within(t, 5*time.Second), time.Minute))
		}
		check(t, lead(public, public.ID()))
		check(t, public.Routing().PutValue(t.Context(), "/v/outside", []byte("1")))
		h.setUplink(true)
		time.Sleep(12 * time.Minute)
		h.checkRoles()
		a, b, c := h.nodes[0], h.nodes[1], h.nodes[2]
		for _, members := range [][]tapestry.ID{nil, {public.ID()}, {a.ID()}, {a.ID(), b.ID(), c.ID()}} {
			if err := lead(a, members...); err == nil || errors.Is(err, tapestry.ErrNotFound) {
				t.Errorf("an election among %d members: %v", len(members), err)
			}
		}
		if _, err := a.Routing().GetValue(t.Context(), "/v/outside"); err == nil || errors.Is(err, routing.ErrNotFound) {
			t.Errorf("a value outside: %v", err)
		}
		const values = 10
		for i := range values {
			check(t, a.Routing().PutValue(t.Context(), fmt.Sprint("/v/", i), []byte("1")))
		}
		h.setUplink(false)
		time.Sleep(outageSettleTime)
		h.checkRoles()
		for i := range values {
			check(t, nodetest.ErrorOf(public.Routing().GetValue(t.Context(), fmt.Sprint("/v/", i))))
		}
	})
}

// The public node is replaced by one with a new key.
func TestOutageEndsWithNewPublicNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHome(t, 1, 1)
		h.stop(laptops)
		h.down = true
		time.Sleep(outageSettleTime)
		h.checkRoles()
		for _, n := range h.nodes[:laptops] {
			serveZeros(t, n, 10)
		}
		checkAllPairs(t, "without the public node", h.nodes[:laptops])
		h.hosts[laptops], h.down = h.Reinstall(laptops, nodetest.HostWithoutAutoNAT), false
		h.boot(laptops)
		serveZeros(t, h.nodes[laptops], 10)
		time.Sleep(outageSettleTime)
		h.checkRoles()
		checkAllPairs(t, "with the new one", h.nodes)
	})
}

// checkGuarded checks that n neither reports an object as absent nor creates a register.
func checkGuarded(t *testing.T, name string, n *tapestry.Node) {
	t.Helper()
	if _, err := nodetest.Replicas(t, n, nodetest.Object(0)); err == nil || errors.Is(err, tapestry.ErrNotFound) {
		t.Errorf("%s: lookup: %v", name, err)
	}
	r, err := n.Register(within(t, 15*time.Second), name, n.ID())
	if err == nil {
		_, err = r.Lead(within(t, 5*time.Second), time.Minute)
	}
	if err == nil {
		t.Errorf("%s has won an election", name)
	}
}

func TestOutageGuardsClientThatRestartsAlone(t *testing.T) {
	t.Parallel()
	for _, knowsNAT := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			f := newFleet(t, 1, 2)
			f.startAll()
			setReachability(t, f.hosts[1], network.ReachabilityPrivate)
			time.Sleep(outageSettleTime)
			f.Partition(1)
			f.stop(1)
			f.move(1, 1)
			if knowsNAT {
				setReachability(t, f.hosts[1], network.ReachabilityPrivate)
			}
			f.start(1)
			time.Sleep(12 * time.Minute)
			checkGuarded(t, "laptop", f.nodes[1])
			f.HealPartitions()
			time.Sleep(outageSettleTime)
			if s := f.nodes[1].Status(); !s.Ready || s.Mode != "client" {
				t.Errorf("after the outage: a %s with %v", s.Mode, s.Conditions)
			}
		})
	}
}

func TestOutageIsNotEndedByNewcomer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHome(t, 1, 1)
		late := h.Hosts(1, nodetest.HostWithoutAutoNAT)[0]
		h.down = true
		h.Partition(laptops)
		time.Sleep(outageSettleTime)
		newcomer := nodetest.Start(t, late, tapestry.WithSecret(oldSecret), withSeeds(t, addressOf(h.hosts[1])))
		checkGuarded(t, "newcomer", newcomer)
		for _, i := range []int{0, 2, fixedClient} {
			h.stop(i)
			h.move(i, i)
			h.boot(i)
			time.Sleep(outageSettleTime)
			h.checkRoles()
		}
		checkGuarded(t, "newcomer", newcomer)
		h.setUplink(false)
		time.Sleep(outageSettleTime)
		h.checkRoles()
		if _, err := nodetest.Replicas(t, newcomer, nodetest.Object(0)); !errors.Is(err, tapestry.ErrNotFound) {
			t.Errorf("a lookup after the outage: %v", err)
		}
	})
}
