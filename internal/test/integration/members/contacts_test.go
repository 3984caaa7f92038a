package members_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

func (f *fleet) bootstrap(i int, opts ...tapestry.Option) {
	f.nodes[i] = nodetest.New(f.t, f.hosts[i], append(slices.Clip(opts), tapestry.WithDatastore(f.disks[i]))...)
	check(f.t, f.nodes[i].Routing().Bootstrap(f.t.Context()))
}

// All hosts list the same two seeds, of which one is off. The other takes each rank among the IDs,
// and then restarts without its state.
func TestOneOfTwoSeedsIsDown(t *testing.T) {
	t.Parallel()
	for live := range 3 {
		t.Run(fmt.Sprint(live), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFleet(t, 1, 3)
				down := f.Host()
				f.Crash(3)
				seeds := tapestry.WithSeeds(nodetest.Seeds(f.hosts[live], down))
				for i := range f.nodes {
					f.bootstrap(i, seeds)
				}
				time.Sleep(20 * time.Second)
				f.checkOneOverlay()
				f.stop(live)
				f.move(live, live)
				f.disks[live] = nodetest.NewDisk()
				f.bootstrap(live, seeds)
				time.Sleep(20 * time.Second)
				f.checkOneOverlay()
			})
		})
	}
}

func TestBootstrapUsesAllContacts(t *testing.T) {
	t.Parallel()
	connect := func(f *fleet, from, to int) {
		check(f.t, f.hosts[from].Connect(f.t.Context(), *host.InfoFromHost(f.hosts[to])))
	}
	for name, introduce := range map[string]func(*fleet){
		"saved neighbors": func(f *fleet) {
			f.start(2, tapestry.WithSeeds(nodetest.Seeds(f.hosts[0])))
			f.stop(2)
			f.move(2, 2)
			f.bootstrap(2)
		},
		"seeds set later":   func(f *fleet) { f.bootstrap(2); f.nodes[2].SetSeeds(nodetest.Seeds(f.hosts[0])) },
		"connected earlier": func(f *fleet) { connect(f, 2, 0); f.bootstrap(2) },
		"connected later":   func(f *fleet) { f.bootstrap(2); connect(f, 2, 0) },
		"dialed by a peer":  func(f *fleet) { f.bootstrap(2); connect(f, 0, 2) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFleet(t, 1, 3)
				f.start(0)
				f.start(1, tapestry.WithSeeds(nodetest.Seeds(f.hosts[0])))
				introduce(f)
				time.Sleep(3 * time.Second)
				f.checkOneOverlay()
			})
		})
	}
}

// Two members reach a hub, but not each other.
func TestMembersMeetAtCommonNeighbor(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1, QUIC: true})
		hosts := net.Hosts(3, libp2p.EnableRelay(), nodetest.HostWithoutAutoNAT)
		net.Cut(1, 2)
		net.Cut(2, 1)
		var nodes []*tapestry.Node
		for _, h := range hosts {
			n := nodetest.New(t, h, tapestry.WithMode(tapestry.ModeServer))
			check(t, n.Join(within(t, time.Minute), nodetest.Seeds(hosts[0])...))
			serveZeros(t, n, 100_000)
			nodes = append(nodes, n)
		}
		time.Sleep(30 * time.Second)
		checkAllPairs(t, "through the hub", nodes)
		time.Sleep(10 * time.Second)
		if got := hosts[1].Network().Connectedness(hosts[2].ID()); got != network.Limited {
			t.Errorf("the connection is %v, want a relayed one", got)
		}
		conditions := nodes[1].Status().Conditions
		if len(conditions) != 1 || conditions[0].Kind != "member_relayed" || !strings.Contains(fmt.Sprint(conditions), "do not respond") {
			t.Errorf("conditions: %v", conditions)
		}
		if nodetest.HasCondition(nodes[0], "member_relayed") {
			t.Error("the hub reports a relayed member")
		}
	})
}

func TestBackoffReportsTheLastCause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hosts := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(2)
		n := nodetest.Start(t, hosts[0])
		nowhere := *host.InfoFromHost(hosts[1])
		nowhere.Addrs = nil
		for attempt := range 2 {
			_, err := n.OpenStreamTo(t.Context(), nowhere, nodetest.Object(1), app)
			if err == nil || !strings.Contains(err.Error(), "no addresses") {
				t.Errorf("attempt %d: %v", attempt, err)
			}
		}
	})
}

// A seed is listed with its ID and two addresses, of which one leads to the joiner itself.
func TestOwnAddressDoesNotReplaceSeed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f, secret := newFleet(t, 1, 2), tapestry.WithSecret(oldSecret)
		f.start(0, secret)
		seed := nodetest.Seeds(f.hosts[0])
		seed[0].Addrs = append(seed[0].Addrs, f.hosts[1].Addrs()...)
		f.Partition(1)
		f.bootstrap(1, secret, tapestry.WithSeeds(seed))
		time.Sleep(30 * time.Second)
		if f.nodes[1].Routing().Ready() {
			t.Error("the node has founded an overlay")
		}
		f.HealPartitions()
		time.Sleep(15 * time.Second)
		f.checkOneOverlay()
	})
}

func TestJoinThroughPeerThatBootstrapHasUsed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 1, 2)
		f.start(0)
		check(t, f.hosts[1].Connect(t.Context(), *host.InfoFromHost(f.hosts[0])))
		f.bootstrap(1)
		time.Sleep(time.Second)
		check(t, f.nodes[1].Join(t.Context(), nodetest.Seeds(f.hosts[0])...))
	})
}

func TestJoinGivesUpOnDeadSeed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f, began := newFleet(t, 1, 2), time.Now()
		f.Crash(0)
		err := nodetest.New(t, f.hosts[1]).Join(within(t, time.Hour), nodetest.Seeds(f.hosts[0])...)
		if took := time.Since(began); !errors.Is(err, tapestry.ErrNoRoute) || took > time.Minute {
			t.Errorf("after %v: %v", took, err)
		}
	})
}

// The only seed is behind a partition, and a third host asks the second to join.
func TestOverlayWithoutItsSeedReportsNoAbsence(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 1, 3)
		f.start(0)
		check(t, f.nodes[0].PublishObject(t.Context(), nodetest.Object(0), app))
		f.Partition(0)
		for i := 1; i < 3; i++ {
			f.bootstrap(i, tapestry.WithSeeds(nodetest.Seeds(f.hosts[i-1])))
		}
		time.Sleep(5 * time.Minute)
		_, err := nodetest.Replicas(t, f.nodes[1], nodetest.Object(0))
		if !errors.Is(err, tapestry.ErrUnknown) || !nodetest.HasCondition(f.nodes[1], "seed_missing") {
			t.Errorf("lookup: %v; conditions: %v", err, f.nodes[1].Status().Conditions)
		}
		f.HealPartitions()
		time.Sleep(time.Minute)
		f.checkOneOverlay()
		if _, err := nodetest.Replicas(t, f.nodes[1], nodetest.Object(1)); !errors.Is(err, tapestry.ErrNotFound) || nodetest.HasCondition(f.nodes[1], "seed_missing") {
			t.Errorf("afterwards: lookup: %v; conditions: %v", err, f.nodes[1].Status().Conditions)
		}
	})
}

// A token lists several members, of which one is a laptop.
func TestSeedThatHasStoppedIsNoProblemBesideAnother(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 1, 4)
		f.start(0)
		f.bootstrap(1, tapestry.WithSeeds(nodetest.Seeds(f.hosts[0])))
		for i := 2; i < 4; i++ {
			f.bootstrap(i, tapestry.WithSeeds(nodetest.Seeds(f.hosts[0], f.hosts[1])))
		}
		time.Sleep(time.Minute)
		for _, seed := range []int{1, 0} {
			check(t, errors.Join(f.nodes[seed].Shutdown(t.Context()), f.hosts[seed].Close()))
			time.Sleep(5 * time.Minute)
			if got, isLast := nodetest.HasCondition(f.nodes[2], "seed_missing"), seed == 0; got != isLast {
				t.Errorf("after seed %d has stopped: %v", seed, f.nodes[2].Status().Conditions)
			}
		}
	})
}
