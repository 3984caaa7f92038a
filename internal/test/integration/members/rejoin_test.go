package members_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// A node crashes and restarts at another address, like a daemon that listens on a random port. It
// must rejoin quickly, although its neighbors consider their connections to the old address open
// for another 30 seconds.
func TestRejoinAtNewAddressAfterCrash(t *testing.T) {
	t.Parallel()
	for _, pause := range []time.Duration{0, time.Second, 5 * time.Second, 7 * time.Second, 10 * time.Second, 15 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			const size = 6
			net := p2ptest.NewNet(t, p2ptest.Config{Seed: size, Latency: nodetest.RandomLatency(1, size+1)})
			o := &nodetest.Runtimes{T: t}
			for i := range size {
				o.Add(net.Host(nodetest.RuntimeHost()), nodetest.NoSampling())
				o.Join(i)
			}
			time.Sleep(time.Minute)
			net.Crash(3)
			time.Sleep(pause)
			n := o.Add(net.Again(3, nodetest.RuntimeHost()), nodetest.NoSampling())
			began := time.Now()
			out, err := n.Join(context.Background(), nodetest.Seeds(o.Hosts[0], o.Hosts[5]))
			took := time.Since(began)
			t.Logf("restart %v after the crash: joined in %v", pause, took)
			if err != nil || out.Status != env.OK || took > rejoinTimeout {
				t.Errorf("%v %v after %v: %s", out, err, took, nodetest.Summary(n))
			}
		})
	}
}

// rejoinTimeout is how long a restarted node may take to become a member. It is too short for a
// neighbor to wait for a reply from the old address.
const rejoinTimeout = 1 * time.Second

// A node restarts with its old key but no stored state. Its previous run had a clock that was
// ahead, and therefore a higher generation. Other nodes still hold that run's record and pointers.
func TestRejoinAfterClockWasAhead(t *testing.T) {
	t.Parallel()
	for _, pause := range []time.Duration{0, time.Minute, 20 * time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			const size = 6
			net := p2ptest.NewNet(t, p2ptest.Config{Seed: size, Latency: nodetest.RandomLatency(1, size+1)})
			o := &nodetest.Runtimes{T: t}
			for i := range size {
				cfg := nodetest.NoSampling()
				if i == 3 {
					cfg.Generation = uint64(time.Now().Add(50 * time.Minute).Unix())
				}
				o.Add(net.Host(nodetest.RuntimeHost()), cfg)
				o.Join(i)
			}
			ahead := o.Nodes[3].Status().Generation
			o.Publish(3, nodetest.Object(1))
			o.Publish(3, nodetest.Object(2))
			o.Unpublish(3, nodetest.Object(2))
			time.Sleep(time.Minute)
			net.Crash(3)
			time.Sleep(pause)

			cfg := nodetest.NoSampling()
			cfg.Generation = uint64(time.Now().Unix())
			n := o.Add(net.Again(3, nodetest.RuntimeHost()), cfg)
			began := time.Now()
			out, err := n.Join(context.Background(), nodetest.Seeds(o.Hosts[0], o.Hosts[5]))
			took := time.Since(began)
			t.Logf("restart %v after the crash: joined in %v, %d generations above the previous run", pause, took, n.Status().Generation-ahead)
			if err != nil || out.Status != env.OK || took > 2*rejoinTimeout || n.Status().Generation <= ahead {
				t.Fatalf("%v %v after %v, generation %d after %d: %s", out, err, took, n.Status().Generation, ahead, nodetest.Summary(n))
			}
			for i := 1; i <= 3; i++ { // the previous run published 1, withdrew 2 and never used 3
				if out := o.Publish(size, nodetest.Object(i)); out.Status != env.OK {
					t.Errorf("publish of object %d: %v", i, out.Status)
				}
				if out := o.Locate(1, nodetest.Object(i)); out.Status != env.OK || out.Replicas[0].Server != n.ID() {
					t.Errorf("locate of object %d: %v", i, out.Status)
				}
				if out := o.Unpublish(size, nodetest.Object(i)); out.Status != env.OK {
					t.Errorf("withdrawal of object %d: %v", i, out.Status)
				}
				if out := o.Locate(2, nodetest.Object(i)); out.Status != env.Absent {
					t.Errorf("locate of object %d after it was withdrawn: %v", i, out.Status)
				}
			}
		})
	}
}

// A node is closed and restarted on a new host with the same key, while the old host keeps running
// and stays connected to the neighbors. The neighbors must use the new address, so that the first
// join attempt succeeds.
func TestRejoinWhileOldHostStillRuns(t *testing.T) {
	t.Parallel()
	for seed := range 12 {
		synctest.Test(t, func(t *testing.T) {
			network := p2ptest.NewNet(t, p2ptest.Config{Seed: uint64(seed + 1)})
			hosts := network.Hosts(5, tapestry.HostOptions(tapestry.DefaultMaxLinks))
			nodes := nodetest.Star(t, hosts, nil)
			time.Sleep(nodetest.SettleTime)
			nodes[1].Close()
			began := time.Now()
			check(t, join(t, nodetest.New(t, network.Again(1, tapestry.HostOptions(tapestry.DefaultMaxLinks))), hosts[0]))
			if took := time.Since(began); took >= 3*time.Second { // the timeout of one join attempt
				t.Errorf("seed %d: ready after %v", seed+1, took)
			}
		})
	}
}

// A node may leave gracefully and lose its network before its connections are closed, as a pod
// does. Its neighbors must not use those connections when it is back at another address.
func TestRejoinAtNewAddressIgnoresStaleConnections(t *testing.T) {
	for _, pause := range []time.Duration{0, 300 * time.Millisecond, 4 * time.Second} {
		t.Run(fmt.Sprint(pause), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				o := tapestrytest.NewOverlay()
				defer o.Close()
				o.SetRTT("", "far", 200*time.Millisecond)
				nodes := []*tapestry.Node{o.Add(""), o.Add(""), o.Add("far")}
				check(t, nodes[2].Shutdown(t.Context()))
				time.Sleep(pause)
				began := time.Now()
				nodes[2] = o.Restart(nodes[2])
				if took := time.Since(began); took > 3*time.Second {
					t.Errorf("the join takes %v", took)
				}
				time.Sleep(time.Second)
				for _, n := range nodes {
					if leaves := n.Status().LeafSet; len(leaves) != 2 {
						t.Errorf("%s has the neighbors %v", n.ID().Short(), leaves)
					}
				}
			})
		})
	}
}

// A node leaves and restarts at another address, as in a rolling update. It must rejoin within two
// seconds, although other nodes may still be dialing its old address.
func TestRejoinAtNewAddressAfterLeave(t *testing.T) {
	t.Parallel()
	for seed := range sizetest.Of[uint64](6, 6, 24) {
		synctest.Test(t, func(t *testing.T) {
			net := p2ptest.NewNet(t, p2ptest.Config{Seed: seed + 1})
			hosts := net.Hosts(6)
			nodes := nodetest.Greeters(t, hosts)
			nodetest.CheckAllReachable(t, nodes)
			time.Sleep(30 * time.Second)
			if err := nodes[0].Leave(t.Context()); err != nil {
				t.Error(err)
			}
			nodes[0].Close()
			hosts[0].Close()
			time.Sleep(5 * time.Second)
			n := nodetest.New(t, net.Again(0))
			began := time.Now()
			if err := n.Join(t.Context(), nodetest.Seeds(hosts[1:]...)...); err != nil {
				t.Error(err)
			}
			if took := time.Since(began); took > 2*time.Second {
				t.Errorf("seed %d: a member after %v", seed+1, took)
			}
		})
	}
}

// After a network outage of four hours, a node regains all its neighbors within two minutes.
func TestRejoinAfterLongOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const size = 5
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 3, QUIC: true})
		hosts := net.Hosts(size, tapestry.HostOptions(tapestry.DefaultMaxLinks))
		seed := tapestry.WithSeeds(nodetest.Seeds(hosts[1]))
		for _, h := range hosts[1:] {
			nodetest.Start(t, h, seed)
		}
		first := nodetest.Start(t, hosts[0], seed)
		net.Partition(0)
		time.Sleep(4 * time.Hour)
		net.HealPartitions()
		time.Sleep(2 * time.Minute)
		if got := len(first.Status().Neighbors); got != size-1 {
			t.Errorf("%d neighbors, want %d", got, size-1)
		}
	})
}

// Nodes that were cut off report that, and are one overlay again within ten seconds of the
// network's return.
func TestReconnectAfterOutage(t *testing.T) {
	t.Parallel()
	const count = 6
	for name, partitions := range map[string][][]int{
		"all hosts":  {{0}, {1}, {2}, {3}, {4}, {5}},
		"one member": {{2}},
		"a client":   {{5}},
		"two sites":  {{2, 3}},
	} {
		for _, outage := range []time.Duration{45 * time.Second, 150 * time.Second} {
			t.Run(fmt.Sprint(name, " for ", outage), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
					nodes := nodetest.Overlay(t, net.Hosts(count, tapestry.HostOptions(tapestry.DefaultMaxLinks)), func(i int) []tapestry.Option {
						return []tapestry.Option{tapestry.WithMode([]tapestry.Mode{tapestry.ModeServer, tapestry.ModeClient}[i/(count-1)])}
					})
					for _, n := range nodes {
						serveZeros(t, n, 10)
					}
					time.Sleep(time.Minute)
					for _, hosts := range partitions {
						net.Partition(hosts...)
					}
					time.Sleep(outage)
					for i, n := range nodes {
						if s := n.Status(); (s.Links == 0 && (s.Ready || !s.Isolated)) || (s.Links > 0 && s.Isolated) {
							t.Errorf("node %d has %d links, but is ready: %v, isolated: %v", i, s.Links, s.Ready, s.Isolated)
						}
					}
					net.HealPartitions()
					time.Sleep(10 * time.Second)
					for i, n := range nodes {
						if list, err := n.Nodes(t.Context(), tapestry.Everybody); err != nil || len(list.Nodes) != count || !n.Status().Ready {
							t.Errorf("node %d lists %d nodes, and has the troubles %q: %v", i, len(list.Nodes), n.Status().Troubles, err)
						}
					}
					checkAllPairs(t, "after the outage", nodes)
				})
			})
		}
	}
}

func TestLastNodeIsNotIsolated(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Greeters(t, p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(2))
		check(t, nodes[1].Shutdown(t.Context()))
		time.Sleep(time.Minute)
		if s := nodes[0].Status(); !s.Ready || s.Isolated {
			t.Errorf("%+v", s)
		}
	})
}
