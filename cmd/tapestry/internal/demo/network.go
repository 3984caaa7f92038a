package demo

import (
	"encoding/binary"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p"
	libp2pquic "github.com/libp2p/go-libp2p/p2p/transport/quic"
	"github.com/libp2p/go-libp2p/p2p/transport/quicreuse"
	"github.com/marcopolo/simnet"
	"github.com/quic-go/quic-go"
	"go.uber.org/fx"
)

// network carries the UDP packets of the hosts in memory, and delays each by the distance between
// the cities of its sender and its receiver.
type network struct {
	router  simnet.VariableLatencyRouter
	running sync.WaitGroup
}

func newNetwork() *network {
	n := new(network)
	n.router.LatencyFunc = func(p *simnet.Packet) time.Duration { return delay(cityOf(nodeAt(p.From)), cityOf(nodeAt(p.To))) }
	n.router.CloseSignal = make(chan struct{})
	n.router.Start(&n.running)
	return n
}

func (n *network) close() {
	close(n.router.CloseSignal)
	n.running.Wait()
}

// firstIP is the address of node 0. The nodes have loopback addresses, although they open no
// sockets, because libp2p applies neither subnet limits nor NAT traversal to those.
const firstIP = 127<<24 + 1

func addressOf(node int) *net.UDPAddr {
	return &net.UDPAddr{IP: net.IP(binary.BigEndian.AppendUint32(nil, firstIP+uint32(node))).To16(), Port: 4160}
}

func nodeAt(a net.Addr) int { return int(binary.BigEndian.Uint32(a.(*net.UDPAddr).IP.To4()) - firstIP) }

// A socket is a host's connection to the network.
type socket struct {
	*simnet.SimConn
	unplugged atomic.Bool // outgoing packets are dropped
}

// listen returns the socket of a node.
func (n *network) listen(node int) *socket {
	s := simnet.NewBlockingSimConn(addressOf(node))
	s.SetUpPacketReceiver(&n.router)
	n.router.AddNode(s.LocalAddr(), s)
	return &socket{SimConn: s}
}

// WriteTo implements net.PacketConn.
func (s *socket) WriteTo(packet []byte, to net.Addr) (int, error) {
	if s.unplugged.Load() {
		return len(packet), nil
	}
	return s.SimConn.WriteTo(packet, to)
}

// PreferredSourceIPForDestination implements quicreuse.SourceIPSelector.
func (s *socket) PreferredSourceIPForDestination(*net.UDPAddr) (net.IP, error) {
	return s.LocalAddr().(*net.UDPAddr).IP, nil
}

// transport returns the option that makes a host use QUIC on s, and no other transport.
func (s *socket) transport() libp2p.Option {
	connManager := func(l fx.Lifecycle, reset quic.StatelessResetKey, token quic.TokenGeneratorKey) (*quicreuse.ConnManager, error) {
		cm, err := quicreuse.NewConnManager(reset, token,
			quicreuse.OverrideSourceIPSelector(func() (quicreuse.SourceIPSelector, error) { return s, nil }),
			quicreuse.OverrideListenUDP(func(string, *net.UDPAddr) (net.PacketConn, error) { return s, nil }))
		if err == nil {
			l.Append(fx.StopHook(cm.Close)) // libp2p closes only its default connection manager
		}
		return cm, err
	}
	at := s.LocalAddr().(*net.UDPAddr)
	return libp2p.ChainOptions(
		libp2p.Transport(libp2pquic.NewTransport), libp2p.QUICReuse(connManager),
		libp2p.ListenAddrStrings(fmt.Sprintf("/ip4/%s/udp/%d/quic-v1", at.IP, at.Port)),
	)
}
