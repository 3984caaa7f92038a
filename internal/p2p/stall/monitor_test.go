package stall

import (
	"context"
	"io"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
)

// A pair is two hosts with a QUIC connection. Only host 0 has a monitor.
// Handshakes suffer neither loss nor a low rate, which favors a replacement.
type pair struct {
	*p2ptest.Net
	t       *testing.T
	hosts   []host.Host
	conn    network.Conn
	monitor *Monitor
	down    atomic.Bool
	unknown atomic.Bool  // the hosts lack each other's records
	delay   atomic.Int64 // added to the latency
	redials atomic.Int32

	addrs      []multiaddr.Multiaddr // of host 1, besides that of conn
	handshakes atomic.Int32
}

func (p *pair) LinkProtocol() protocol.ID             { return "/link" }
func (p *pair) Knows(peer.ID) bool                    { return !p.unknown.Load() }
func (p *pair) IsClient(peer.ID) bool                 { return false }
func (p *pair) AddrsOf(peer.ID) []multiaddr.Multiaddr { return slices.Clone(p.addrs) }
func (p *pair) Redial(context.Context, peer.ID)       { p.redials.Add(1) }

func (p *pair) PeerAt(ctx context.Context, _ peer.ID, _ multiaddr.Multiaddr, _ env.Priority) (peer.ID, time.Duration, error) {
	p.handshakes.Add(1)
	took := 2 * time.Duration(p.delay.Load())
	inTime := job.Sleep(ctx, took) // bubble: the calling test's
	if !inTime || p.down.Load() {
		return "", took, io.EOF
	}
	return p.hosts[1].ID(), took, nil
}

func newPair(t *testing.T, cfg p2ptest.Config) *pair {
	cfg.QUIC = true
	p := &pair{t: t}
	cfg.Latency = func(int, int) time.Duration { return time.Duration(p.delay.Load()) + 5*time.Millisecond }
	p.Net = p2ptest.NewNet(t, cfg)
	p.hosts = p.Hosts(2)
	for _, h := range p.hosts {
		h.SetStreamHandler("/read", func(s network.Stream) { io.Copy(io.Discard, s) })
		h.SetStreamHandler("/unread", func(network.Stream) {})
	}
	jobs := job.NewGroup()
	t.Cleanup(jobs.Stop)
	p.monitor = NewMonitor(p.hosts[0].Network(), p, jobs)
	p.monitor.Start()
	if err := p.hosts[0].Connect(t.Context(), *host.InfoFromHost(p.hosts[1])); err != nil {
		t.Fatal(err)
	}
	p.conn = p.hosts[0].Network().Conns()[0]
	return p
}

// send opens a stream, and writes size bytes to it after half a second.
func (p *pair) send(from int, id protocol.ID, size int) {
	s, err := p.hosts[from].NewStream(p.t.Context(), p.hosts[1-from].ID(), id)
	if err != nil {
		p.t.Fatal(err)
	}
	s.Write([]byte{0})
	time.AfterFunc(time.Second/2, func() { s.Write(make([]byte, size)) })
}

func (p *pair) setOutage(down bool) {
	p.down.Store(down)
	p.HealPartitions()
	if down {
		p.Partition(1)
	}
}

// eachSender runs a test for both directions of the data.
func eachSender(t *testing.T, test func(t *testing.T, from int)) {
	for from, name := range []string{"sending", "receiving"} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(t, from) }) })
	}
}

func TestStalledConnectionIsReplaced(t *testing.T) {
	for name, c := range map[string]struct {
		mtu, size int
		after     time.Duration
		redials   int32
	}{
		"from the start":  {1280, 1 << 20, 0, 1},
		"small transfer":  {1200, 2000, 0, 1},
		"in mid-transfer": {1280, 2 << 20, 7 * time.Second, 1},
		"UDP blocked":     {1, 2 << 20, 7 * time.Second, 1},
		"just too small":  {1307, 2 << 20, 3 * time.Second, 1},
		"large enough":    {1308, 1 << 20, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			eachSender(t, func(t *testing.T, from int) {
				p := newPair(t, p2ptest.Config{Rate: 100_000})
				time.Sleep(time.Minute) // bubble: eachSender
				p.send(from, "/read", c.size)
				time.Sleep(c.after) // bubble: eachSender
				p.SetMTU(from, c.mtu)
				time.Sleep(20 * time.Second) // bubble: eachSender
				if p.redials.Load() != c.redials || p.conn.IsClosed() != (c.redials > 0) {
					t.Errorf("%d redials, want %d; closed: %v", p.redials.Load(), c.redials, p.conn.IsClosed())
				}
			})
		})
	}
}

// A peer refuses probes while too many are open. That neither hides a stall nor proves one.
func TestRefusedProbesAreRepeated(t *testing.T) {
	for _, c := range []struct {
		refusals int32
		stalled  bool
	}{{0, true}, {1, true}, {maxRefusals, true}, {maxRefusals + 1, false}} {
		synctest.Test(t, func(t *testing.T) {
			p := newPair(t, p2ptest.Config{})
			var large atomic.Int32
			p.hosts[1].SetStreamHandler(probeProtocol, func(s network.Stream) {
				if _, err := s.Read(make([]byte, 1)); err == nil {
					if n := large.Add(1); n == 1 || n > 1+c.refusals {
						io.Copy(io.Discard, s)
					}
				}
				s.ResetWithError(network.StreamResourceLimitExceeded)
			})
			watched := &conn{Conn: p.conn, quic: true, read: quicCounters(p.conn)}
			m := NewMonitor(p.monitor.network, p, p.monitor.jobs) // It starts no checks of its own.
			if got := m.hasStalled(watched, largeProbe); got != c.stalled {
				t.Errorf("after %d refusals and %d probes, stalled: %v", c.refusals, large.Load(), got)
			}
		})
	}
}

// A check of an idle TCP connection sends no QUIC handshake to a peer that is probably dead.
func TestIdleTCPConnectionIsCheckedOverTCP(t *testing.T) {
	for hasData, want := range map[bool]int32{false: 1, true: 2} {
		synctest.Test(t, func(t *testing.T) {
			p := newPair(t, p2ptest.Config{})
			time.Sleep(time.Second)
			ip, _ := multiaddr.SplitFirst(p.conn.RemoteMultiaddr())
			p.addrs = []multiaddr.Multiaddr{multiaddr.StringCast(ip.String() + "/tcp/1")}
			p.down.Store(true)
			if hasData {
				p.send(0, "/read", 1)
				time.Sleep(time.Second)
			}
			if ok, _ := p.monitor.reach(&conn{Conn: p.conn}, time.Now()); ok || p.handshakes.Load() != want {
				t.Errorf("data: %v; reachable: %v after %d handshakes, want %d", hasData, ok, p.handshakes.Load(), want)
			}
		})
	}
}

func TestUnreadStreamsAreNoStall(t *testing.T) {
	eachSender(t, func(t *testing.T, from int) {
		p := newPair(t, p2ptest.Config{})
		for range 3 { // enough to use up the connection's window
			p.send(from, "/unread", 1<<20)
		}
		for range 12 {
			time.Sleep(10 * time.Second) // bubble: eachSender
			p.monitor.Suspect(p.hosts[1].ID())
		}
		if p.conn.IsClosed() {
			t.Error("the connection was closed")
		}
	})
}

// No history of low rates, delay, loss and outages makes the monitor replace a connection.
func TestWorkingConnectionIsKept(t *testing.T) {
	sizetest.EachSeed(t, sizetest.Search(t, 1, sizetest.Of(4, 12, 12)), func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			p := newPair(t, p2ptest.Config{Seed: seed, Rate: 16_000 << random.IntN(3)})
			for range 1 + random.IntN(20) {
				p.send(random.IntN(2), "/read", 100_000)
			}
			for range 8 {
				p.SetLoss(float64(random.IntN(3)) / 20)
				p.delay.Store(random.Int64N(int64(2 * time.Second >> random.IntN(8))))
				p.setOutage(random.IntN(2) == 0)
				time.Sleep(time.Duration(random.Int64N(int64(14 * time.Second))))
				p.setOutage(false)
				p.monitor.Suspect(p.hosts[1].ID())
				time.Sleep(20 * time.Second)
			}
			if p.redials.Load() > 0 {
				t.Error("the connection was replaced")
			}
		})
	})
}

func TestIdleConnectionIsNotProbed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, p2ptest.Config{})
		p.send(0, "/read", 100_000)
		time.Sleep(time.Minute)
		p.hosts[1].SetStreamHandler(probeProtocol, func(network.Stream) { t.Error("got a probe") })
		time.Sleep(10 * time.Minute)
	})
}

func TestTCPProgress(t *testing.T) {
	for after, want := range map[counters]bool{
		{acks: fullPacket}:                               true,
		{received: fullPacket}:                           true,
		{windowFull: true}:                               true,
		{acks: fullPacket - 1, received: fullPacket - 1}: false,
	} {
		if got := new(conn).progressed(counters{}, after); got != want {
			t.Errorf("progressed(%+v) = %v, want %v", after, got, want)
		}
	}
}

// The readers resume at each step of a check.
func TestResumingReaderIsNoStall(t *testing.T) {
	for pause := 6 * time.Second; pause < 20*time.Second; pause += 1500 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			p := newPair(t, p2ptest.Config{})
			p.hosts[1].SetStreamHandler("/unread", func(s network.Stream) {
				time.Sleep(pause)
				io.Copy(io.Discard, s)
			})
			for range 3 {
				p.send(0, "/unread", 400<<10)
			}
			time.Sleep(time.Second)
			p.monitor.Suspect(p.hosts[1].ID())
			time.Sleep(30 * time.Second)
			if p.conn.IsClosed() {
				t.Errorf("a pause of %v has closed the connection", pause)
			}
		})
	}
}

// clients is an Overlay in which all peers are clients.
type clients struct{ Overlay }

func (clients) IsClient(peer.ID) bool { return true }

func TestUntestableFallbackExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts := p2ptest.NewNet(t, p2ptest.Config{}).Hosts(2)
		if err := hosts[0].Connect(t.Context(), *host.InfoFromHost(hosts[1])); err != nil {
			t.Fatal(err)
		}
		jobs := job.NewGroup()
		defer jobs.Stop()
		m := NewMonitor(hosts[0].Network(), clients{}, jobs)
		m.mu.Lock()
		m.confirm(m.follow(hosts[1].ID()), hosts[0].Network().Conns()[0])
		m.mu.Unlock()
		time.Sleep(fallbackTTL - sampleInterval)
		before := m.Conditions()
		time.Sleep(3 * sampleInterval)
		if after := m.Conditions(); len(before) != 1 || len(after) != 0 {
			t.Errorf("conditions before the expiry: %v; after it: %v", before, after)
		}
	})
}

func TestLargeProbesArePaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, p2ptest.Config{})
		c := &conn{Conn: p.conn, quic: true, read: func() counters { return counters{} }}
		for range maxEchoes - 1 { // Leave one slot.
			p.monitor.echoes <- struct{}{}
		}
		var took [2]time.Duration
		for i := range took {
			began := time.Now()
			if p.monitor.firstProbe(c, largeProbe) {
				t.Fatal("the probe has failed")
			}
			took[i] = time.Since(began)
		}
		if took[1] < 2*took[0] {
			t.Errorf("two checks took %v, want a pause before the second large probe", took)
		}
	})
}

// withSecondConn lists an unwatched connection before the real one.
type withSecondConn struct{ network.Network }

func (n withSecondConn) ConnsToPeer(p peer.ID) []network.Conn {
	c := n.Network.ConnsToPeer(p)[0]
	return []network.Conn{struct{ network.Conn }{c}, c}
}

func TestConnectionThatDropsFullSegmentsIsReplaced(t *testing.T) {
	for _, c := range []struct {
		name                  string
		echoes, hasData, down bool
		sent, acked           int64
		ackedAfter            time.Duration
		redials               int32
	}{
		{name: "working", sent: echoSize, echoes: true},
		{name: "slow", sent: echoSize, acked: fullPacket},
		{name: "short outage", sent: echoSize, acked: echoSize, ackedAfter: 3 * minTimeout / 2},
		{name: "in use", sent: echoSize, hasData: true},
		{name: "paused peer", sent: fullPacket - 1},
		{name: "outage", sent: echoSize, down: true},
		{name: "faulty", sent: fullPacket, acked: fullPacket - 1, redials: 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := &pair{hosts: p2ptest.NewNet(t, p2ptest.Config{}).Hosts(2)}
			p.hosts[1].SetStreamHandler(probeProtocol, func(s network.Stream) {
				if c.echoes {
					io.Copy(s, s)
				}
			})
			if err := p.hosts[0].Connect(t.Context(), *host.InfoFromHost(p.hosts[1])); err != nil {
				t.Fatal(err)
			}
			jobs := job.NewGroup()
			defer jobs.Stop()
			m := NewMonitor(p.hosts[0].Network(), p, jobs)
			tested, began := m.network.Conns()[0], time.Now()
			m.network = withSecondConn{m.network}
			m.conns[tested] = &conn{Conn: tested, owner: m.network, read: func() (now counters) {
				if time.Now().After(began) {
					now.sent = c.sent
				}
				if time.Since(began) > c.ackedAfter {
					now.acks = c.acked
				}
				return now
			}}
			if c.hasData {
				if _, err := tested.NewStream(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			p.down.Store(c.down)
			m.testAllSegments(tested.RemotePeer())
			if got := p.redials.Load(); got != c.redials || tested.IsClosed() != (c.redials > 0) {
				t.Errorf("%s: %d redials, closed: %v", c.name, got, tested.IsClosed())
			}
		})
	}
}
