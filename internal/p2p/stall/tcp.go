package stall

import (
	"context"
	"maps"
	"net"
	"net/netip"
	"reflect"
	"sync"
	"syscall"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/core/transport"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/libp2p/go-libp2p/p2p/transport/tcp"
	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
)

// smallSegment is the maximum segment size on a faulty path, in bytes (RFC 4821 §7.2). It is
// announced in the handshake, so it limits both directions.
const smallSegment = 1024

// maxPunched is the number of addresses whose last hole punch is remembered.
const maxPunched = 1024

// AvoidsRelay is the reason of a dial that is forced only because there is a relayed connection. A
// hole punch begins just then, so such a dial yields to it like a plain one.
const AvoidsRelay = "a link needs a direct connection"

// TCP is libp2p's TCP transport, with the access to its sockets that a Monitor needs.
type TCP struct {
	*tcp.TcpTransport
	small     *tcp.TcpTransport            // dials with smallSegment
	ephemeral *tcp.TcpTransport            // dials from another port than the listener's
	punched   lru.Cache[string, time.Time] // by address

	mu        sync.Mutex
	sockets   map[string]syscall.RawConn // by endpoints
	pruneAt   int                        // the size at which closed sockets are removed
	listeners []syscall.RawConn
	limits    int                // the number of limitInbound calls in force
	faulty    map[netip.Addr]int // the number of fallbacks for each address
}

// NewTCP is a constructor for libp2p.Transport.
func NewTCP(u transport.Upgrader, resources network.ResourceManager, opts ...tcp.Option) (*TCP, error) {
	t := &TCP{sockets: map[string]syscall.RawConn{}, faulty: map[netip.Addr]int{}}
	dialer := &net.Dialer{Control: func(_, _ string, socket syscall.RawConn) error {
		setMaxSegment(socket, smallSegment)
		return nil
	}}
	var err error
	t.small, err = tcp.NewTCPTransport(upgrader{u, t}, resources, nil,
		tcp.WithDialerForAddr(func(multiaddr.Multiaddr) (tcp.ContextDialer, error) { return dialer, nil }))
	if err != nil {
		return nil, err
	}
	t.ephemeral, err = tcp.NewTCPTransport(upgrader{u, t}, resources, nil, tcp.DisableReuseport())
	if err != nil {
		return nil, err
	}
	t.punched = lru.MustNew[string, time.Time](maxPunched)
	t.TcpTransport, err = tcp.NewTCPTransport(upgrader{u, t}, resources, nil, opts...)
	return t, err
}

var anyTCP = multiaddr.StringCast("/ip4/127.0.0.1/tcp/1")

// tcpOf returns nil if n has another TCP transport, or none.
func tcpOf(n network.Network) (t *TCP) {
	if s, ok := n.(*swarm.Swarm); ok {
		t, _ = s.TransportForDialing(anyTCP).(*TCP)
	}
	return t
}

// Dial implements transport.Transport.
func (t *TCP) Dial(ctx context.Context, a multiaddr.Multiaddr, p peer.ID) (transport.CapableConn, error) {
	return t.DialWithUpdates(ctx, a, p, nil)
}

// DialWithUpdates implements transport.DialUpdater.
func (t *TCP) DialWithUpdates(ctx context.Context, a multiaddr.Multiaddr, p peer.ID, updates chan<- transport.DialUpdate) (transport.CapableConn, error) {
	punching, _, _ := network.GetSimultaneousConnect(ctx) // That needs the listener's port.
	t.mu.Lock()
	faulty := t.faulty[addrs.IP(a)] > 0
	t.mu.Unlock()
	forced, reason := network.GetForceDirectDial(ctx)
	forced = forced && reason != AvoidsRelay
	punchedAt, punched := t.punched.Get(string(a.Bytes()))
	switch {
	case punching:
		if manet.IsPublicAddr(a) {
			t.punched.Add(string(a.Bytes()), time.Now())
		}
	case punched && !forced && time.Since(punchedAt) < peerstore.TempAddrTTL:
		// libp2p would let the next punch wait for this dial, which opens no hole.
		return nil, swarm.ErrDialBackoff
	case faulty:
		return t.small.DialWithUpdates(ctx, a, p, updates)
	case punched:
		// A failed dial from the listener's port would leave a mapping in this host's NAT. The next
		// punch would reach the listener through it, and the NAT would drop the response for its
		// sequence number.
		return t.ephemeral.DialWithUpdates(ctx, a, p, updates)
	}
	return t.TcpTransport.DialWithUpdates(ctx, a, p, updates)
}

// useSmallSegments applies smallSegment to dials to ip, until restore is called. t may be nil.
func (t *TCP) useSmallSegments(ip netip.Addr) (restore func()) {
	if t == nil {
		return func() {}
	}
	t.countFaulty(ip, 1)
	return func() { t.countFaulty(ip, -1) }
}

func (t *TCP) countFaulty(ip netip.Addr, delta int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.faulty[ip] += delta
	if t.faulty[ip] == 0 {
		delete(t.faulty, ip)
	}
}

// limitInbound applies smallSegment to all new inbound connections, until restore is called. A
// listener cannot tell its clients apart. t may be nil.
func (t *TCP) limitInbound() (restore func()) {
	if t == nil {
		return func() {}
	}
	t.countLimits(1)
	return func() { t.countLimits(-1) }
}

func (t *TCP) countLimits(delta int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.limits += delta
	size := 0
	if t.limits > 0 {
		size = smallSegment
	}
	for _, l := range t.listeners {
		setMaxSegment(l, size)
	}
}

func endpoints(c network.ConnMultiaddrs) string {
	return string(c.LocalMultiaddr().Bytes()) + string(c.RemoteMultiaddr().Bytes())
}

// counters returns nil unless c is a connection of t whose counters can be read. t may be nil.
func (t *TCP) counters(c network.Conn) func() counters {
	if t == nil {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	socket := t.sockets[endpoints(c)]
	if socket == nil {
		return nil
	}
	return socketCounters(socket)
}

func (t *TCP) track(c manet.Conn) {
	socket := socketOf(reflect.ValueOf(c), "Conn")
	if socket == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.sockets) >= t.pruneAt {
		maps.DeleteFunc(t.sockets, func(_ string, s syscall.RawConn) bool { return s.Control(func(uintptr) {}) != nil })
		t.pruneAt = 2 * len(t.sockets)
	}
	t.sockets[endpoints(c)] = socket
}

// socketOf returns the socket of a connection or listener, or nil. libp2p's wrappers have no method
// for that, but embed what they wrap, under the given name.
func socketOf(v reflect.Value, embedded string) syscall.RawConn {
	for v.IsValid() {
		if c, ok := v.Interface().(syscall.Conn); ok {
			socket, _ := c.SyscallConn() // nil on an error
			return socket
		}
		v = reflect.Indirect(reflect.ValueOf(v.Interface()))
		if v.Kind() != reflect.Struct {
			break
		}
		v = v.FieldByName(embedded)
	}
	return nil
}

// An upgrader reports sockets to a TCP before libp2p secures them.
type upgrader struct {
	transport.Upgrader
	tcp *TCP
}

func (u upgrader) Upgrade(ctx context.Context, t transport.Transport, c manet.Conn, dir network.Direction, p peer.ID, scope network.ConnManagementScope) (transport.CapableConn, error) {
	u.tcp.track(c)
	return u.Upgrader.Upgrade(ctx, t, c, dir, p, scope)
}

func (u upgrader) GateMaListener(l manet.Listener) transport.GatedMaListener {
	if socket := socketOf(reflect.ValueOf(l), "Listener"); socket != nil {
		u.tcp.mu.Lock()
		u.tcp.listeners = append(u.tcp.listeners, socket)
		u.tcp.mu.Unlock()
	}
	return u.Upgrader.GateMaListener(listener{l, u.tcp})
}

type listener struct {
	manet.Listener
	tcp *TCP
}

func (l listener) Accept() (manet.Conn, error) {
	c, err := l.Listener.Accept()
	if err == nil {
		l.tcp.track(c)
	}
	return c, err
}
