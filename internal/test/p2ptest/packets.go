package p2ptest

import (
	"cmp"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p"
	libp2pquic "github.com/libp2p/go-libp2p/p2p/transport/quic"
	"github.com/libp2p/go-libp2p/p2p/transport/quicreuse"
	"github.com/marcopolo/simnet"
	"github.com/quic-go/quic-go"
	"go.uber.org/fx"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/memnet"
)

// packetNet carries the UDP packets of hosts that run real QUIC.
type packetNet struct {
	faults  *memnet.Faults
	latency func(from, to int) time.Duration
	router  simnet.VariableLatencyRouter
	links   *links // nil if bandwidth is unlimited

	mu    sync.Mutex
	index map[netip.AddrPort]int
	loss  float64
	mtu   map[int]int // by sender
	rand  *rand.Rand

	sentBytes, sentPackets atomic.Uint64
}

func newPacketNet(t testing.TB, faults *memnet.Faults, cfg Config) *packetNet {
	n := &packetNet{faults: faults, latency: cfg.Latency, index: map[netip.AddrPort]int{}, mtu: map[int]int{}, loss: cfg.Loss, rand: rand.New(rand.NewPCG(cfg.Seed, 1))}
	// Only the router of simnet is used. Its links would also simulate bandwidth, but they cost two
	// more goroutines per packet.
	if cfg.Rate > 0 {
		n.links = &links{rate: cfg.Rate, queue: cmp.Or(cfg.Queue, defaultQueue), free: map[direction]time.Time{}}
	}
	n.router.LatencyFunc = func(p *simnet.Packet) time.Duration {
		if n.links != nil {
			return n.links.delay(p.To)
		}
		return n.latency(n.indexOf(p.From), n.indexOf(p.To))
	}
	var running sync.WaitGroup
	n.router.CloseSignal = make(chan struct{})
	n.router.Start(&running)
	t.Cleanup(func() {
		close(n.router.CloseSignal)
		running.Wait()
	})
	return n
}

// transport returns the option that runs the QUIC transport of host i on this network.
func (n *packetNet) transport(i int, addr *net.UDPAddr) libp2p.Option {
	connManager := func(l fx.Lifecycle, reset quic.StatelessResetKey, token quic.TokenGeneratorKey) (*quicreuse.ConnManager, error) {
		cm, err := quicreuse.NewConnManager(reset, token,
			quicreuse.OverrideSourceIPSelector(func() (quicreuse.SourceIPSelector, error) { return sourceIP(addr.IP), nil }),
			quicreuse.OverrideListenUDP(func(_ string, at *net.UDPAddr) (net.PacketConn, error) { return n.listen(i, at), nil }))
		if err != nil {
			return nil, err
		}
		l.Append(fx.StopHook(cm.Close)) // libp2p closes only its default connection manager
		return cm, nil
	}
	return libp2p.ChainOptions(libp2p.Transport(libp2pquic.NewTransport), libp2p.QUICReuse(connManager))
}

func (n *packetNet) listen(i int, addr *net.UDPAddr) net.PacketConn {
	s := &socket{SimConn: simnet.NewBlockingSimConn(addr), net: n, index: i}
	n.mu.Lock()
	defer n.mu.Unlock()
	s.SetUpPacketReceiver(&n.router)
	var receiver simnet.PacketReceiver = s.SimConn
	if n.links != nil {
		receiver = downlink{n.links, i, receiver}
	}
	n.router.AddNode(addr, receiver)
	n.index[addrPort(addr)] = i
	return s
}

func (n *packetNet) indexOf(addr net.Addr) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.index[addrPort(addr)]
}

// lost decides at random whether a packet is lost.
func (n *packetNet) lost() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.loss > 0 && n.rand.Float64() < n.loss
}

func (n *packetNet) exceedsMTU(from, size int) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.mtu[from] > 0 && size+overhead > n.mtu[from]
}

// addrPort returns a UDP address in a comparable form.
func addrPort(a net.Addr) netip.AddrPort {
	u := a.(*net.UDPAddr).AddrPort()
	return netip.AddrPortFrom(u.Addr().Unmap(), u.Port())
}

// socket is the UDP socket of a host. It drops the packets that faults do not let through.
type socket struct {
	*simnet.SimConn
	net   *packetNet
	index int
}

func (s *socket) WriteTo(b []byte, to net.Addr) (int, error) {
	receiver := s.net.indexOf(to)
	if !s.net.faults.Leaves(s.index, receiver) || s.net.exceedsMTU(s.index, len(b)) {
		return len(b), nil
	}
	s.net.sentBytes.Add(uint64(len(b)))
	s.net.sentPackets.Add(1)
	if l := s.net.links; l != nil {
		marked, lost := l.send(s.index, to, len(b), s.net.latency(s.index, receiver))
		if lost {
			return len(b), nil
		}
		to = marked
	}
	return s.SimConn.WriteTo(b, to)
}

func (s *socket) ReadFrom(b []byte) (int, net.Addr, error) {
	for {
		n, from, err := s.SimConn.ReadFrom(b)
		if err != nil || (s.net.faults.Arrives(s.net.indexOf(from), s.index) && !s.net.lost()) {
			return n, from, err
		}
	}
}

// sourceIP is the address from which a host sends to every destination.
type sourceIP net.IP

func (s sourceIP) PreferredSourceIPForDestination(*net.UDPAddr) (net.IP, error) {
	return net.IP(s), nil
}
