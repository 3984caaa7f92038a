package tapestry_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"
	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	rcmgr "github.com/libp2p/go-libp2p/p2p/host/resource-manager"
	"github.com/multiformats/go-multiaddr"
	madns "github.com/multiformats/go-multiaddr-dns"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/p2p/hostconfig"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// p2pAddrs returns the multiaddrs of h, each with the peer ID appended.
func p2pAddrs(t *testing.T, h host.Host) []multiaddr.Multiaddr {
	t.Helper()
	all, err := peer.AddrInfoToP2pAddrs(host.InfoFromHost(h))
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// fakeDNS resolves TXT records from a map.
type fakeDNS map[string][]string

func (fakeDNS) LookupIPAddr(context.Context, string) ([]net.IPAddr, error) {
	return nil, errors.New("unexpected IP address lookup")
}

func (r fakeDNS) LookupTXT(_ context.Context, name string) ([]string, error) {
	if txt, ok := r[name]; ok {
		return txt, nil
	}
	return nil, fmt.Errorf("lookup %s: no such host", name)
}

func (r fakeDNS) resolver(t *testing.T) tapestry.Resolver {
	t.Helper()
	to, err := madns.NewResolver(madns.WithDefaultResolver(r))
	if err != nil {
		t.Fatal(err)
	}
	return to
}

func TestJoinThroughEachSeedSource(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		sim := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		first := sim.Host()
		nodetest.Start(t, first)
		at := p2pAddrs(t, first)
		dns := fakeDNS{
			"_dnsaddr.boot.example": {"dnsaddr=/dnsaddr/eu.example"},
			"_dnsaddr.eu.example":   {"dnsaddr=" + at[0].String()},
		}.resolver(t)
		path := filepath.Join(t.TempDir(), "seeds")
		if err := os.WriteFile(path, []byte("# ours\n/dnsaddr/boot.example\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		name := multiaddr.StringCast("/dnsaddr/boot.example")
		for kind, source := range map[string]tapestry.SeedSource{
			"list":     tapestry.SeedList{*host.InfoFromHost(first)},
			"function": tapestry.SeedFunc(tapestry.SeedList{*host.InfoFromHost(first)}.Seeds),
			"address":  tapestry.SeedAddrs{Addrs: at},
			"name":     tapestry.SeedAddrs{Addrs: []multiaddr.Multiaddr{name}, Resolver: dns},
			"file":     tapestry.SeedFile{Path: path, Resolver: dns},
		} {
			n := nodetest.Start(t, sim.Host(), tapestry.WithSeeds(source))
			if s := n.Status(); s.Links == 0 {
				t.Errorf("%s: founded an overlay of its own", kind)
			}
		}
	})
}

func TestJoinReportsUnresolvableSeeds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		sim := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		path := filepath.Join(t.TempDir(), "seeds")
		if err := os.WriteFile(path, []byte("\nnon sense\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		n := nodetest.New(t, sim.Host(), tapestry.WithSeeds(
			tapestry.SeedAddrs{Addrs: []multiaddr.Multiaddr{multiaddr.StringCast("/dnsaddr/gone.example")}, Resolver: fakeDNS{}.resolver(t)},
			tapestry.SeedFile{Path: path},
		))
		err := n.Join(t.Context())
		if !errors.Is(err, tapestry.ErrNoSeeds) || !strings.Contains(err.Error(), "_dnsaddr.gone.example") || !strings.Contains(err.Error(), path+":2") {
			t.Errorf("%v", err)
		}
		if s := n.Status(); len(s.Troubles) != 1 || !strings.Contains(s.Troubles[0], "_dnsaddr.gone.example") {
			t.Errorf("Status.Troubles = %q", s.Troubles)
		}
	})
}

// A node that has lost all its neighbors rejoins through a seed that its seed source returns only
// later.
func TestRejoinThroughSeedAfterIsolation(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		sim := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		hosts := sim.Hosts(3)
		var seed atomic.Pointer[peer.AddrInfo]
		seed.Store(host.InfoFromHost(hosts[0]))
		source := tapestry.SeedFunc(func(context.Context) ([]peer.AddrInfo, error) { return []peer.AddrInfo{*seed.Load()}, nil })
		nodetest.Start(t, hosts[0])
		survivor := nodetest.Start(t, hosts[1], tapestry.WithSeeds(source))
		time.Sleep(nodetest.SettleTime)
		sim.Crash(0)
		seed.Store(host.InfoFromHost(hosts[2]))
		other := nodetest.Start(t, hosts[2])
		begin := time.Now()
		for (other.Status().Links == 0 || survivor.Status().Links == 0) && time.Since(begin) < 5*time.Minute {
			time.Sleep(time.Second)
		}
		t.Logf("back after %v", time.Since(begin))
		if survivor.Status().Links != 1 || other.Status().Links != 1 {
			t.Errorf("after %v: %+v", time.Since(begin), survivor.Status())
		}
	})
}

// A restarted node rejoins through its persisted neighbors, without seeds. Its generation increases
// even if it restarts within the same second.
func TestRejoinThroughPersistedNeighbors(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		sim := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		hosts := sim.Hosts(4)
		store := dssync.MutexWrap(datastore.NewMapDatastore())
		opt := tapestry.WithDatastore(store)
		first := nodetest.Start(t, hosts[0], opt)
		var others []*tapestry.Node
		for _, h := range hosts[1:] {
			others = append(others, nodetest.Start(t, h, tapestry.WithSeeds(tapestry.SeedList{*host.InfoFromHost(hosts[0])})))
		}
		time.Sleep(nodetest.SettleTime)
		generation := first.Status().Generation
		if err := first.Close(); err != nil {
			t.Fatal(err)
		}
		again := nodetest.Start(t, hosts[0], opt)
		if s := again.Status(); s.Links == 0 || s.Generation <= generation {
			t.Errorf("links %d, generation %d after %d", s.Links, s.Generation, generation)
		}
		time.Sleep(nodetest.SettleTime)
		// A node also rejoins after Leave, using the neighbors that it persisted earlier.
		if err := errors.Join(again.Leave(t.Context()), again.Close()); err != nil {
			t.Fatal(err)
		}
		if s := nodetest.Start(t, hosts[0], opt).Status(); s.Links == 0 {
			t.Error("after leaving it founded an overlay of its own")
		}
		for _, n := range others {
			n.Close()
		}
	})
}

// DNS may be down when a whole site restarts. The persisted neighbors are enough to rejoin.
func TestRejoinDuringDNSOutage(t *testing.T) {
	t.Parallel()
	for name, dns := range map[string]tapestry.SeedFunc{
		"refuses": func(context.Context) ([]peer.AddrInfo, error) {
			return nil, &net.DNSError{Err: "server misbehaving", IsTemporary: true}
		},
		"hangs": func(ctx context.Context) ([]peer.AddrInfo, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			sim := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
			hosts := sim.Hosts(3)
			opt := tapestry.WithDatastore(dssync.MutexWrap(datastore.NewMapDatastore()))
			first := nodetest.Start(t, hosts[0], opt)
			for _, h := range hosts[1:] {
				nodetest.Start(t, h, tapestry.WithSeeds(tapestry.SeedList{*host.InfoFromHost(hosts[0])}))
			}
			time.Sleep(nodetest.SettleTime)
			first.Close()
			begun := time.Now()
			again := nodetest.Start(t, hosts[0], opt, tapestry.WithSeeds(dns))
			if s := again.Status(); s.Links == 0 || time.Since(begun) > 10*time.Second {
				t.Errorf("DNS %s: %d links after %v", name, s.Links, time.Since(begun))
			}
		})
	}
}

func TestJoinFoundsOverlayIfPersistedNeighborsAreDead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		sim := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		hosts := sim.Hosts(2)
		opt := tapestry.WithDatastore(dssync.MutexWrap(datastore.NewMapDatastore()))
		first := nodetest.Start(t, hosts[0], opt)
		nodetest.Start(t, hosts[1], tapestry.WithSeeds(tapestry.SeedList{*host.InfoFromHost(hosts[0])}))
		time.Sleep(nodetest.SettleTime)
		first.Close()
		sim.Crash(1)
		begin := time.Now()
		again := nodetest.Start(t, hosts[0], opt)
		if s := again.Status(); s.Links != 0 || time.Since(begin) > 30*time.Second {
			t.Errorf("after %v: %+v", time.Since(begin), s)
		}
	})
}

// Join explains the failure when a seed has reached its connection limit. With libp2p's default
// limits, a host with 2 GiB of memory accepts only 80 connections.
func TestJoinReportsSeedConnectionLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		limits := rcmgr.PartialLimitConfig{System: rcmgr.ResourceLimits{ConnsInbound: 2}}.Build(rcmgr.DefaultLimits.AutoScale())
		full, err := rcmgr.NewResourceManager(rcmgr.NewFixedLimiter(limits), rcmgr.WithMetricsDisabled())
		if err != nil {
			t.Fatal(err)
		}
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1, QUIC: true})
		seed := net.Host(libp2p.ResourceManager(full))
		nodetest.Start(t, seed)
		for range 2 {
			nodetest.Start(t, net.Host(), tapestry.WithSeeds(tapestry.SeedList{*host.InfoFromHost(seed)}))
		}
		late := nodetest.New(t, net.Host())
		err = late.Join(t.Context(), *host.InfoFromHost(seed))
		if err == nil || !strings.Contains(err.Error(), "accepts no more connections") || strings.Contains(err.Error(), "UDP") {
			t.Errorf("%v", err)
		}
	})
}

func TestJoinConnectionsDoNotAccumulateAtSeed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const hosts, links = 28, 16
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		seed := net.Host()
		nodetest.Start(t, seed, tapestry.WithMaxLinks(links))
		for range hosts - 1 {
			nodetest.Start(t, net.Host(hostconfig.Dedicated), tapestry.WithMaxLinks(links), tapestry.WithSeeds(tapestry.SeedList{*host.InfoFromHost(seed)}))
		}
		time.Sleep(5 * time.Second)
		if n := len(seed.Network().Peers()); n > links+4 {
			t.Errorf("%d connections, for at most %d links", n, links)
		}
	})
}
