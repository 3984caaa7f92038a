package p2ptest

import (
	"net"
	"net/netip"
	"sync"

	"github.com/marcopolo/simnet"
)

// packetPort is the socket of a host. It decides which packets get through. For what happens
// between two hosts, the port of the receiver decides.
type packetPort struct {
	*simnet.SimConn
	net   *Net
	index int

	mu      sync.Mutex
	crashed bool
	// wall is the host's firewall, or nil. It has the addresses to which the host has sent packets.
	// Only packets from these come in.
	wall map[netip.AddrPort]bool
}

// WriteTo sends a packet, unless the host has crashed.
func (p *packetPort) WriteTo(b []byte, to net.Addr) (int, error) {
	if !p.leaves(to) {
		return len(b), nil
	}
	p.net.sentBytes.Add(uint64(len(b)))
	p.net.sentPackets.Add(1)
	if l := p.net.links; l != nil {
		receiver := p.net.indexOf(to)
		marked, lost := l.send(p.index, receiver, to, len(b), p.net.cfg.Latency(p.index, receiver))
		if lost {
			return len(b), nil
		}
		to = marked
	}
	return p.SimConn.WriteTo(b, to)
}

// ReadFrom returns the next packet that reaches the host.
func (p *packetPort) ReadFrom(b []byte) (int, net.Addr, error) {
	for {
		n, from, err := p.SimConn.ReadFrom(b)
		if err != nil || p.arrives(from) {
			return n, from, err
		}
	}
}

func (p *packetPort) leaves(to net.Addr) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.wall != nil {
		p.wall[addrPort(to)] = true
	}
	return !p.crashed
}

func (p *packetPort) arrives(from net.Addr) bool {
	p.mu.Lock()
	blocked := p.crashed || p.wall != nil && !p.wall[addrPort(from)]
	p.mu.Unlock()
	return !blocked && p.net.carries(p.net.indexOf(from), p.index)
}

// addrPort returns an address in a form that can be compared.
func addrPort(a net.Addr) netip.AddrPort {
	u := a.(*net.UDPAddr).AddrPort()
	return netip.AddrPortFrom(u.Addr().Unmap(), u.Port())
}

// carries draws whether a packet gets from one host to another.
func (n *Net) carries(from, to int) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return !n.cut[[2]int{from, to}] && (n.cfg.Loss == 0 || n.rand.Float64() >= n.cfg.Loss)
}

func (n *Net) port(i int) *packetPort {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.ports[i]
}

// Crash makes host i vanish without a goodbye: its packets are lost in both directions. What runs
// on the host goes on until the test closes it.
func (n *Net) Crash(i int) {
	p := n.port(i)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.crashed = true
}

// Firewall gives host i a firewall. It lets packets in only from addresses to which the host has
// sent some.
func (n *Net) Firewall(i int) {
	p := n.port(i)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.wall = map[netip.AddrPort]bool{}
}

// Cut loses every packet from one host to another, in this direction only.
func (n *Net) Cut(from, to int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cut[[2]int{from, to}] = true
}

// Heal ends a Cut.
func (n *Net) Heal(from, to int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.cut, [2]int{from, to})
}

// SetLoss sets the share of packets that are lost.
func (n *Net) SetLoss(share float64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cfg.Loss = share
}
