package nodehost

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	rcmgr "github.com/libp2p/go-libp2p/p2p/host/resource-manager"
	"github.com/libp2p/go-libp2p/p2p/net/conngater"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/multiformats/go-multiaddr"
	madns "github.com/multiformats/go-multiaddr-dns"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/tapestry-dolr/tapestry/internal/p2p/hostconfig"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

func attach(t *testing.T, h host.Host) *shared {
	s := newShared(h, "test")
	t.Cleanup(s.Attach())
	return s
}

// within gives an attempt less time than the transport does, as the dial scheduler does.
func within(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	t.Cleanup(cancel)
	return ctx
}

// handshakes counts the outbound handshakes of a host.
type handshakes struct {
	network.NullResourceManager
	atomic.Int32
}

func (h *handshakes) OpenConnection(dir network.Direction, usesFD bool, a multiaddr.Multiaddr) (network.ConnManagementScope, error) {
	h.Add(int32(count(dir == network.DirOutbound)))
	return h.NullResourceManager.OpenConnection(dir, usesFD, a)
}

// byName returns an option for a resolver that finds the given hosts under one name, and the
// address with that name.
func byName(hosts ...host.Host) (libp2p.Option, multiaddr.Multiaddr) {
	names := &madns.MockResolver{IP: map[string][]net.IPAddr{}}
	for _, h := range hosts {
		names.IP["seed.example.org"] = append(names.IP["seed.example.org"], net.IPAddr{IP: must(manet.ToIP(h.Addrs()[0]))})
	}
	resolver := swarm.ResolverFromMaDNS{Resolver: must(madns.NewResolver(madns.WithDefaultResolver(names)))}
	return libp2p.MultiaddrResolver(resolver), multiaddr.StringCast("/dns4/seed.example.org").Encapsulate(hosts[0].Addrs()[0][1:])
}

func TestProbeObeysTheGater(t *testing.T) {
	for _, kind := range []string{"plain", "low reserve", "consent"} {
		for _, ban := range []string{"nothing", "peer", "address"} {
			synctest.Test(t, func(t *testing.T) {
				net, started := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}), new(handshakes)
				other, gater := net.Host(), must(conngater.NewBasicConnectionGater(nil))
				opts := []libp2p.Option{libp2p.ConnectionGater(gater), libp2p.ResourceManager(started)}
				if kind == "consent" {
					opts = append(opts, hostconfig.Option)
				}
				h := attach(t, net.Host(opts...))
				h.reserve.failed(count(kind == "low reserve")*maxFailures, nil)
				h.AddAddrs(other.ID(), other.Addrs(), time.Hour)
				switch ban {
				case "peer":
					gater.BlockPeer(other.ID())
				case "address":
					gater.BlockAddr(must(manet.ToIP(other.Addrs()[0])))
				}
				p, err := h.Probe(within(t), other.ID(), other.Addrs()[0])
				if allowed := ban == "nothing"; (p == other.ID()) != allowed || int(started.Load()) != count(allowed) || len(h.Conns()) > 0 {
					t.Errorf("%s, banning %s: %q, %v, after %d handshakes", kind, ban, p, err, started.Load())
				}
				if known := h.host.Peerstore().PeersWithAddrs(); len(known) > 2 {
					t.Errorf("%s: the probe has left addresses: %v", kind, known)
				}
			})
		}
	}
}

// allowList is a gater that knows one peer.
type allowList struct {
	*conngater.BasicConnectionGater
	known peer.ID
}

func (l allowList) InterceptPeerDial(p peer.ID) bool { return p == l.known }

func TestProbePassesAnAllowList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		other := net.Host()
		h := attach(t, net.Host(libp2p.ConnectionGater(allowList{must(conngater.NewBasicConnectionGater(nil)), other.ID()})))
		if _, err := h.Probe(within(t), "", other.Addrs()[0]); !errors.Is(err, swarm.ErrGaterDisallowedConnection) {
			t.Errorf("without a peer ID: %v", err)
		}
		if p, err := h.Probe(within(t), other.ID(), other.Addrs()[0]); p != other.ID() || h.DialedByProgram(p) {
			t.Errorf("with one: %q, %v", p, err)
		}
	})
}

// libp2p reports no result until all addresses of a name have failed.
func TestProbeOfANameWithASilentAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		silent, live := net.Host(), net.Host()
		net.Crash(0)
		resolver, name := byName(silent, live)
		h := attach(t, net.Host(resolver))
		if p, err := h.Probe(within(t), "", name); p != live.ID() {
			t.Errorf("%q, %v", p, err)
		}
	})
}

// However long the node tries a dead peer, the program can connect as soon as that is back.
func TestFailedDialsLeaveNoTrace(t *testing.T) {
	for _, tcp := range []bool{false, true} {
		for _, named := range []bool{false, true} {
			for _, attempts := range []int{0, 1, maxFailures - 1, maxFailures + 1, 500} {
				synctest.Test(t, func(t *testing.T) {
					net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1, TCP: tcp})
					other := net.Host()
					resolver, at := byName(other)
					if !named {
						at = other.Addrs()[0]
					}
					h, info := attach(t, net.Host(resolver)), peer.AddrInfo{ID: other.ID(), Addrs: []multiaddr.Multiaddr{at}}
					must(0, other.Connect(t.Context(), *host.InfoFromHost(h.host)))
					other.Close()
					time.Sleep(time.Second)
					h.host.Peerstore().ClearAddrs(info.ID)
					h.AddAddrs(info.ID, info.Addrs, peerstore.PermanentAddrTTL)
					for range attempts {
						h.Dial(within(t), info.ID)
						h.Probe(within(t), info.ID, at)
						time.Sleep(20 * time.Second) // libp2p allows one handshake per address in 5 s.
					}
					h.Dial(within(t), info.ID)
					net.Move(0, 0)
					if p, err := h.Probe(within(t), info.ID, at); p != info.ID {
						t.Errorf("TCP %v, %v, %d attempts: the node finds %q, %v", tcp, at, attempts, p, err)
					}
					if err := h.host.Connect(t.Context(), info); err != nil || !h.DialedByProgram(info.ID) {
						t.Errorf("TCP %v, %v, %d attempts: Connect: %v", tcp, at, attempts, err)
					}
				})
			}
		}
	}
}

// libp2p's default rate of connections per IP address counts inbound and outbound ones together.
func TestFailedHandshakesLeaveRoomForThePeer(t *testing.T) {
	for _, wasConnected := range []bool{false, true} {
		for _, attempts := range []int{1, 3, 10, 30} {
			synctest.Test(t, func(t *testing.T) {
				net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1, TCP: true})
				other, h := net.Host(), attach(t, net.Host(defaultLimits()))
				at := other.Addrs()[0]
				if wasConnected {
					must(0, h.host.Connect(t.Context(), *host.InfoFromHost(other)))
				}
				for port := range 9 {
					h.AddAddrs(other.ID(), []multiaddr.Multiaddr{at, at[:1].Encapsulate(multiaddr.StringCast(fmt.Sprint("/tcp/", 9000+port)))}, time.Hour)
				}
				other.Close()
				for range attempts {
					time.Sleep(time.Second)
					h.Dial(within(t), other.ID())
				}
				back := net.Move(0, 0)
				err := back.Connect(t.Context(), *host.InfoFromHost(h.host))
				time.Sleep(time.Second)
				if err != nil || !h.hasOpenConn(back.ID()) {
					t.Errorf("connected before: %v, %d attempts: the peer is refused: %v", wasConnected, attempts, err)
				}
			})
		}
	}
}

func defaultLimits() libp2p.Option {
	limits := rcmgr.NewFixedLimiter(rcmgr.DefaultLimits.AutoScale())
	return libp2p.ResourceManager(must(rcmgr.NewResourceManager(limits, rcmgr.WithMetricsDisabled())))
}

// closing is a host that still lists a closed connection, as libp2p does for a moment.
type closing struct {
	host.Host
	net closingNetwork
}

type closingNetwork struct {
	network.Network
	conns []network.Conn
}

func (h closing) Network() network.Network                  { return h.net }
func (n closingNetwork) ConnsToPeer(peer.ID) []network.Conn { return n.conns }

func TestPeerIsProbedWhileItsClosedConnectionIsListed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		other, h := net.Host(), attach(t, net.Host())
		must(0, h.host.Connect(t.Context(), *host.InfoFromHost(other)))
		conns := h.Conns()
		other.Close()
		time.Sleep(time.Second)
		synctest.Wait() // A sleep does not order the write below after the notifications.
		h.host = closing{h.host, closingNetwork{h.host.Network(), conns}}
		if len(h.probeTargets(other.ID())) == 0 {
			t.Error("the node would dial all addresses at once")
		}
	})
}

func TestNodeEndsABlackHoleOfTheProgram(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		other, h := net.Host(), attach(t, net.Host())
		net.Partition(1)
		var err error
		for range 101 {
			err = h.host.Connect(network.WithForceDirectDial(within(t), "no backoff"), *host.InfoFromHost(other))
			time.Sleep(time.Second)
		}
		if !errors.Is(err, swarm.ErrDialRefusedBlackHole) {
			t.Fatalf("the program's last dial: %v", err)
		}
		net.HealPartitions()
		time.Sleep(swarm.BackoffMax)
		for range 101 { // The detector lets one dial in 100 pass.
			h.Probe(within(t), other.ID(), other.Addrs()[0])
			time.Sleep(time.Second)
		}
		if h.Connectedness(other.ID()) != network.Connected {
			t.Error("the node has not connected")
		}
	})
}

func TestWhoMayCloseAConnection(t *testing.T) {
	for name, test := range map[string]struct {
		option libp2p.Option
		want   []Reason
	}{
		"plain":   {nil, nil},
		"consent": {hostconfig.Option, []Reason{Dead, Replaced, Barred, Moved}},
		"owned":   {hostconfig.Dedicated, []Reason{Dead, Replaced, Barred, Moved, Duplicate, Unused}},
	} {
		synctest.Test(t, func(t *testing.T) {
			net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
			other, h := net.Host(), New(net.Host(test.option), "test")
			for why := Dead; why <= Unused; why++ {
				h.AddAddrs(other.ID(), other.Addrs(), peerstore.PermanentAddrTTL)
				c := must(h.Dial(t.Context(), other.ID()))
				time.Sleep(time.Second)
				h.CloseConn(c, why)
				if want := slices.Contains(test.want, why); c.IsClosed() != want || h.MayClose(why) != want {
					t.Errorf("%s, reason %d: closed: %v", name, why, c.IsClosed())
				}
				if name != "owned" && len(h.AddrsOf(other.ID())) == 0 {
					t.Errorf("%s, reason %d: a permanent address is gone", name, why)
				}
			}
		})
	}
}
