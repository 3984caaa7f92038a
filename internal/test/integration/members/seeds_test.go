package members_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"
	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/memnet"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

func TestTimeoutNamesAtMostThreeSeeds(t *testing.T) {
	for _, count := range []int{1, 2, 3, 4} {
		synctest.Test(t, func(t *testing.T) {
			net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
			seeds := nodetest.Seeds(net.Hosts(count)...)
			for i := range count {
				net.Crash(i)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			err := nodetest.New(t, net.Host()).Join(ctx, seeds...)
			if !errors.Is(err, context.DeadlineExceeded) || strings.Count(err.Error(), "no answer from") != min(count, 3) {
				t.Errorf("%d seeds: %v", count, err)
			}
		})
	}
}

// The seed tests a new host before the join, so one behind a NAT never enters the members' tables.
func TestHostJoinsInItsFinalRole(t *testing.T) {
	for own, want := range map[string]string{"11.0.0.2": "server", "10.0.0.2": "client"} {
		synctest.Test(t, func(t *testing.T) {
			t.Cleanup(func() { time.Sleep(time.Minute) }) // AutoNAT's dials outlive their hosts.
			net := memnet.New(func(int, int) time.Duration { return 5 * time.Millisecond })
			at := func(ip string) multiaddr.Multiaddr { return multiaddr.StringCast("/ip4/" + ip + "/udp/4160/quic-v1") }
			join := func(index int, own, seen string, seeds ...host.Host) *tapestry.Node {
				h, err := libp2p.New(libp2p.ListenAddrs(at(own)), libp2p.Transport(net.Transport(index, at(seen))),
					libp2p.DisableIdentifyAddressDiscovery(), libp2p.DisableMetrics(), tapestry.HostOptions(tapestry.DefaultMaxLinks))
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { h.Close() })
				n := nodetest.New(t, h, tapestry.WithoutPortMapping())
				if err := n.Join(t.Context(), nodetest.Seeds(seeds...)...); err != nil {
					t.Fatal(err)
				}
				return n
			}
			seed := join(0, "11.0.0.1", "11.0.0.1")
			time.Sleep(time.Second)
			if got := join(1, own, "11.0.0.2", seed.Host()).Status().Mode; got != want {
				t.Errorf("the host at %s has joined as a %s, want %s", own, got, want)
			}
		})
	}
}

func TestJoinedNeighborIsSavedPromptly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts, s := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(2), dssync.MutexWrap(datastore.NewMapDatastore())
		r := &nodetest.Runtimes{T: t}
		for i, cfg := range []p2p.Config{{Network: "test", Store: s}, {Network: "test"}} {
			r.Add(hosts[i], cfg)
			r.Join(i)
			time.Sleep(time.Second)
		}
		key := datastore.NewKey("/tapestry/test/" + tapestry.NodeIDFromPeer(hosts[0].ID()).String() + "/neighbors")
		if b, err := s.Get(t.Context(), key); len(b) == 0 {
			t.Errorf("the seed has saved no neighbor: %v", err)
		}
	})
}
