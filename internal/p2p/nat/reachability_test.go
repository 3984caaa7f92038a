package nat

import (
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/event"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/host/autonat"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
	"github.com/tapestry-dolr/tapestry/internal/p2p/hostconfig"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

func TestQuickProbeFailureIsProvisionalResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		seed, h := net.Host(), net.Host(libp2p.EnableRelay(), hostconfig.Option)
		// A dial into a firewall outlasts the probe, so the seed does not respond.
		seed.SetStreamHandler(autonat.AutoNATProto, func(s network.Stream) { io.Copy(io.Discard, s) })
		if err := h.Connect(t.Context(), *host.InfoFromHost(seed)); err != nil {
			t.Fatal(err)
		}
		jobs := job.NewGroup()
		defer jobs.Stop()
		tr := NewTraversal(nodehost.New(h, "test"), starOverlay{seed.ID()}, jobs, Config{NoPortMapping: true})
		if got := tr.QuickProbe(t.Context(), seed.ID()); got != network.ReachabilityPrivate || tr.Reachability() != got {
			t.Errorf("probe: %v, reachability: %v, want both private", got, tr.Reachability())
		}
		if !tr.reachability.needsProbe(publicScope) {
			t.Error("no thorough probe follows")
		}
	})
}

// A probe can begin as soon as an observation is stored.
func TestProbeListsPortThatHelperHasDialed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, jobs := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}), job.NewGroup()
		defer jobs.Stop()
		behindNAT := libp2p.AddrsFactory(func(all []multiaddr.Multiaddr) []multiaddr.Multiaddr {
			return filter(all, func(a multiaddr.Multiaddr) bool { return addrs.IP(a).String() == "11.0.0.1" })
		})
		helper, h := net.Host(), net.Host(behindNAT)
		if err := helper.Connect(t.Context(), peer.AddrInfo{ID: h.ID(), Addrs: h.Network().ListenAddresses()}); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		tr := NewTraversal(nodehost.New(h, "test"), starOverlay{h.ID()}, jobs, Config{Detect: true, NoPortMapping: true})
		forwarded := multiaddr.StringCast("/ip4/11.0.0.1/udp/14160/quic-v1")
		tr.own.remember(event.EvtPeerIdentificationCompleted{Peer: helper.ID(), Conn: h.Network().ConnsToPeer(helper.ID())[0], ObservedAddr: forwarded})
		tr.reachability.probe(t.Context(), helper.ID(), publicScope, quickTimeout)
		listed := tr.reachability.candidates(t.Context(), addrs.IP(forwarded))
		if !slices.ContainsFunc(listed, func(a string) bool { return strings.Contains(a, "/14160") }) {
			t.Errorf("the helper is to dial %v", listed)
		}
	})
}

func TestForwardedAddrsPreferMappedPorts(t *testing.T) {
	d := newDetector(&Traversal{host: nodehost.New(staleHost{listen: "10.0.0.1"}, "test")})
	mapped := []multiaddr.Multiaddr{multiaddr.StringCast("/ip4/1.0.0.1/tcp/9999")}
	d.mapped.Store(&mapped)
	for _, want := range [][]multiaddr.Multiaddr{mapped, tcpAddrs("1.0.0.2")} {
		if got := d.forwardedAddrs(addrs.IP(want[0])); !slices.EqualFunc(got, want, multiaddr.Multiaddr.Equal) {
			t.Errorf("got %v, want %v", got, want)
		}
	}
}

// A result holds until a recheck, also one that is requested while its probe is in flight.
func TestRecheckOutdatesTheResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, jobs := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}), job.NewGroup()
		defer jobs.Stop()
		d := NewTraversal(nodehost.New(net.Host(libp2p.EnableRelay(), hostconfig.Option), "test"), starOverlay{}, jobs, Config{NoPortMapping: true}).reachability
		probe := func() verdict {
			return verdict{result: network.ReachabilityPrivate, scope: publicScope, rechecks: d.snapshot().rechecks}
		}
		expect := func(when string, want bool) {
			t.Helper()
			if got := d.needsProbe(publicScope); got != want {
				t.Errorf("%s: a probe is needed: %v, want %v", when, got, want)
			}
		}
		d.setResult(probe(), false)
		expect("after a result", false)
		inFlight := probe()
		d.recheck()
		expect("after a recheck", true)
		d.setResult(inFlight, false)
		expect("after the result of an earlier probe", true)
		d.setResult(probe(), false)
		expect("after the result of a later probe", false)
	})
}
