package nat

import (
	"context"
	"io"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/protocol/holepunch"
	"github.com/libp2p/go-libp2p/p2p/protocol/ping"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/p2p/hostconfig"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

// starOverlay is an overlay in which all nodes but one are clients.
type starOverlay struct{ router peer.ID }

func (starOverlay) IsMember(peer.ID) bool                    { return true }
func (o starOverlay) IsClient(p peer.ID) bool                { return p != o.router }
func (starOverlay) AddrsOf(peer.ID) []multiaddr.Multiaddr    { return nil }
func (starOverlay) AddrsChanged()                            {}
func (starOverlay) SendRecord()                              {}
func (starOverlay) Reconnect(network.Conn, bool)             {}
func (starOverlay) ReachabilityChanged(network.Reachability) {}

func (starOverlay) ServesDialBack(peer.ID) bool { return false }

func (starOverlay) OpenDialBack(context.Context, peer.ID) (network.Stream, error) {
	return nil, network.ErrNoConn
}

func (o starOverlay) CloseIfDead(c network.Conn, within time.Duration) {
	if !o.Responds(c, within) {
		c.Close()
	}
}

func (starOverlay) Responds(c network.Conn, within time.Duration) bool {
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	_, err := openStream(ctx, c, ping.ID)
	return err == nil
}

// A relayedPair is two clients with a relayed stream, whose first attempts to punch have failed.
type relayedPair struct {
	t                      *testing.T
	net                    *p2ptest.Net
	router, server, caller host.Host
	atRouter, atServer     *Traversal
	stream                 network.Stream
	punches                atomic.Int32 // attempts in which the caller has taken part
}

func (r *relayedPair) Trace(ev *holepunch.Event) {
	if ev.Type == holepunch.StartHolePunchEvtT {
		r.punches.Add(1)
	}
}

func newRelayedPair(t *testing.T) *relayedPair {
	r := &relayedPair{t: t, net: p2ptest.NewNet(t, p2ptest.Config{Seed: 1})}
	r.router = r.net.Host(libp2p.EnableRelay(), HostOptions)
	r.server = r.net.Host(libp2p.EnableRelay(), HostOptions)
	r.caller = r.net.Host(libp2p.EnableRelay(), hostconfig.Option, libp2p.EnableHolePunching(holepunch.WithTracer(r), holepunch.DirectDialTimeout(directDialTimeout)))
	r.block()
	r.atRouter = r.start(r.router)
	r.start(r.caller)
	r.atServer = r.start(r.server)
	r.server.SetStreamHandler("/echo", func(s network.Stream) { io.Copy(s, s) })
	r.check(r.caller.Connect(network.WithAllowLimitedConn(t.Context(), "test"), peer.AddrInfo{ID: r.server.ID(), Addrs: r.atServer.Addrs()}))
	var err error
	r.stream, err = r.caller.NewStream(network.WithAllowLimitedConn(t.Context(), "test"), r.server.ID(), "/echo")
	r.check(err)
	r.expect(firstPunchTime, network.Limited)
	return r
}

func (r *relayedPair) start(h host.Host) *Traversal {
	jobs := job.NewGroup()
	r.t.Cleanup(jobs.Stop)
	t := NewTraversal(nodehost.New(h, "test"), starOverlay{r.router.ID()}, jobs, Config{NoPortMapping: true})
	t.Start()
	if h != r.router {
		r.check(h.Connect(r.t.Context(), *host.InfoFromHost(r.router)))
		t.SetRouters([]peer.ID{r.router.ID()})
		t.AwaitReservation(r.t.Context())
	}
	return t
}

func (r *relayedPair) check(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *relayedPair) block() {
	r.net.Cut(1, 2)
	r.net.Cut(2, 1)
}

func (r *relayedPair) unblock() {
	r.net.Heal(1, 2)
	r.net.Heal(2, 1)
}

// report makes the router report the given bytes as the address of each client.
func (r *relayedPair) report(addr []byte) {
	r.router.SetStreamHandler(observeProtocol, func(s network.Stream) {
		io.Copy(io.Discard, s)
		s.Write(addr)
		s.Close()
	})
}

// expect waits, and then checks the server's path to the caller and that the stream still works.
func (r *relayedPair) expect(after time.Duration, want network.Connectedness) {
	r.t.Helper()
	time.Sleep(after) // bubble: the caller's
	if got := r.server.Network().Connectedness(r.caller.ID()); got != want {
		r.t.Fatalf("after %v: %v, want %v", after, got, want)
	}
	_, err := r.stream.Write([]byte{1})
	r.check(err)
	_, err = io.ReadFull(r.stream, make([]byte, 1))
	r.check(err)
}

// The time to a direct connection is in proportion to the time for which there could be none.
func TestPunchingIsRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, random := newRelayedPair(t), rand.New(rand.NewPCG(1, 1))
		for range 10 {
			blocked := time.Duration(1+random.IntN(60)) * time.Second
			r.expect(blocked, network.Limited)
			r.unblock()
			r.expect(3*blocked+4*exchangeInterval, network.Connected)
			for _, c := range r.server.Network().ConnsToPeer(r.caller.ID()) {
				if !isRelayed(c) {
					c.Close()
				}
			}
			r.block()
		}
	})
}

func TestPunchingBacksOffUntilAnAddressChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRelayedPair(t)
		r.expect(3*maxPunchDelay, network.Limited)
		r.punches.Store(0)
		r.expect(2*maxPunchDelay, network.Limited)
		if n := r.punches.Load(); n < 1 || n > 4 {
			t.Errorf("%d attempts in %v, want about 2", n, 2*maxPunchDelay)
		}
		r.unblock()
		r.report(multiaddr.StringCast("/ip4/11.0.0.9/udp/1/quic-v1").Bytes())
		r.expect(busyObserveInterval+3*exchangeInterval, network.Connected)
	})
}

func TestUnusedConnectionIsNotPunched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRelayedPair(t)
		for _, s := range r.server.Network().ConnsToPeer(r.caller.ID())[0].GetStreams() {
			s.Reset()
		}
		time.Sleep(firstPunchTime)
		r.punches.Store(0)
		time.Sleep(maxPunchDelay)
		if n := r.punches.Load(); n > 0 {
			t.Errorf("%d attempts, want none", n)
		}
	})
}

func TestSilentConnectionIsClosedOnlyWithEvidence(t *testing.T) {
	for name, evidence := range map[string]func(*relayedPair){
		"new address": func(r *relayedPair) { r.report(multiaddr.StringCast("/ip4/11.0.0.9/udp/1/quic-v1").Bytes()) },
		"new relayed stream": func(r *relayedPair) {
			_, err := openStream(r.t.Context(), r.stream.Conn(), "/echo")
			r.check(err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRelayedPair(t)
				r.unblock()
				r.expect(4*exchangeInterval, network.Connected)
				r.block()
				r.expect(2*exchangeInterval, network.Connected)
				evidence(r)
				r.expect(2*exchangeInterval, network.Limited)
			})
		})
	}
}

func TestRouterClosesReplacedConnection(t *testing.T) {
	for _, lost := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := newRelayedPair(t)
			earlier := r.router.Network().ConnsToPeer(r.server.ID())[0]
			if lost {
				r.net.Crash(1)
			}
			r.check(r.net.Again(1).Connect(t.Context(), *host.InfoFromHost(r.router)))
			time.Sleep(responseTimeout / 4)
			if earlier.IsClosed() != lost {
				t.Errorf("the earlier connection is closed: %v, want %v", !lost, lost)
			}
		})
	}
}

func TestInvalidObservationIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRelayedPair(t)
		c := r.server.Network().ConnsToPeer(r.router.ID())[0]
		if got, err := requestObservation(t.Context(), c); !got.Equal(c.LocalMultiaddr()) {
			t.Errorf("got %v, want %v: %v", got, c.LocalMultiaddr(), err)
		}
		for _, raw := range [][]byte{
			nil, {4}, make([]byte, maxObservedSize+1),
			multiaddr.StringCast("/ip4/11.0.0.9").Bytes(), multiaddr.StringCast("/dns/example.org/tcp/1").Bytes(),
		} {
			r.report(raw)
			if got, err := requestObservation(t.Context(), c); err == nil {
				t.Errorf("%x is accepted as %v", raw, got)
			}
		}
	})
}

func TestOnlyPathBetweenClientsIsPunched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRelayedPair(t)
		expectPath := func(name string, from *Traversal, to host.Host, want Path) {
			t.Helper()
			if got, addr := from.PathTo(to.ID()); got != want {
				t.Errorf("%s: %q at %v, want %q", name, got, addr, want)
			}
		}
		expectPath("router to client", r.atRouter, r.server, Direct)
		expectPath("client to router", r.atServer, r.router, Direct)
		expectPath("blocked clients", r.atServer, r.caller, Relayed)
		r.unblock()
		r.expect(4*exchangeInterval, network.Connected)
		expectPath("unblocked clients", r.atServer, r.caller, Punched)
	})
}
