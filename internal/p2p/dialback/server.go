package dialback

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/transport"
	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"
	"golang.org/x/time/rate"

	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
)

const (
	// Timeout bounds a whole probe, on both sides.
	Timeout = dialTimeout + 3*time.Second
	// dialTimeout bounds the server's dials.
	dialTimeout = 5 * time.Second
	// maxDials is the maximum number of addresses that the server dials per request.
	maxDials = 8
	// maxMessageSize limits a request, and the responses to it, in bytes.
	maxMessageSize = 16 << 10
	// maxProbes and maxPeerProbes limit the concurrent probes of all requesters, and of one.
	maxProbes     = 64
	maxPeerProbes = 3
	// maxRate is the number of probes per second that a server sustains.
	maxRate = 10
)

// greeting is the server's first response.
type greeting struct {
	Time   time.Time `json:"time"`
	SeenAs string    `json:"seen_as"`
}

// Server responds to probes. The caller admits the requesters.
type Server struct {
	// newHost returns a dial-only host. It has new source ports, because a stateful firewall would
	// admit packets from a port that the requester has already sent to.
	newHost func() (host.Host, error)
	allows  func(peer.ID, multiaddr.Multiaddr) bool // the host's connection gater
	mtu     func(multiaddr.Multiaddr) (int, error)
	rate    *rate.Limiter

	mu       sync.Mutex
	dialer   host.Host // shared by the probes in flight; nil if there are none
	probes   int
	probesOf map[peer.ID]int
}

func newServer(newHost func() (host.Host, error)) *Server {
	return &Server{
		newHost: newHost, allows: func(peer.ID, multiaddr.Multiaddr) bool { return true },
		mtu: RouteMTU, rate: rate.NewLimiter(maxRate, 60*maxRate), probesOf: map[peer.ID]int{},
	}
}

// Serve serves one probe, and sends each result as soon as it is known.
func (srv *Server) Serve(ctx context.Context, s network.Stream) {
	defer s.Close()
	_ = s.SetDeadline(time.Now().Add(Timeout)) // Without deadlines, the stream ends with the node.
	var listed []string
	if err := json.NewDecoder(io.LimitReader(s, maxMessageSize)).Decode(&listed); err != nil {
		return
	}
	p, remote := s.Conn().RemotePeer(), addrs.Remote(s.Conn())
	ip := ipOf(remote)
	enc := json.NewEncoder(s)
	hello := greeting{Time: time.Now()}
	if ip != nil {
		hello.SeenAs = ip.String()
	}
	if err := enc.Encode(hello); err != nil || ip == nil {
		return
	}
	h := srv.acquire(p)
	if h == nil {
		return
	}
	defer srv.release(p)
	targets := targetsOf(listed, ip, !manet.IsPublicAddr(remote))
	results := make(chan Tried)
	for _, a := range targets {
		go func() { results <- srv.try(ctx, h, p, a, ip) }()
	}
	// A write error means that the requester needs no further results.
	for range targets {
		_ = enc.Encode([]Tried{<-results})
	}
	_ = enc.Encode([]Tried{})
}

// acquire begins a probe for p. It returns the host to dial with, or nil if the server is busy.
func (srv *Server) acquire(p peer.ID) host.Host {
	srv.mu.Lock()
	defer srv.mu.Unlock()
	if srv.probes == maxProbes || srv.probesOf[p] == maxPeerProbes || !srv.rate.Allow() {
		return nil
	}
	if srv.dialer == nil {
		h, err := srv.newHost()
		if err != nil {
			return nil
		}
		srv.dialer = h
	}
	srv.probes++
	srv.probesOf[p]++
	return srv.dialer
}

// release ends a probe for p.
func (srv *Server) release(p peer.ID) {
	srv.mu.Lock()
	defer srv.mu.Unlock()
	srv.probes--
	srv.probesOf[p]--
	if srv.probesOf[p] == 0 {
		delete(srv.probesOf, p)
	}
	if srv.probes == 0 {
		srv.dialer.Close()
		srv.dialer = nil
	}
}

// ipOf returns the IP address in a, or nil if a has none or is a relay address.
func ipOf(a multiaddr.Multiaddr) net.IP {
	ip, err := manet.ToIP(a)
	if err != nil || addrs.IsRelayed(a) {
		return nil
	}
	return ip
}

// targetsOf returns up to maxDials of the addresses that have the requester's IP, so that it cannot
// direct dials at third parties. Within a private network, other private addresses count too: a pod
// is observed at the address of its machine, and dialed at its own.
func targetsOf(listed []string, requester net.IP, privateNetwork bool) (all []multiaddr.Multiaddr) {
	for _, text := range listed {
		a, err := multiaddr.NewMultiaddr(text)
		if err != nil || requester == nil || len(all) == maxDials {
			continue
		}
		ip := ipOf(a)
		bothPrivate := privateNetwork && ip.IsGlobalUnicast() && !manet.IsPublicAddr(a)
		if requester.Equal(ip) || bothPrivate {
			all = append(all, a)
		}
	}
	return all
}

// try dials p at a. Unless a has the requester's IP, it hides the cause and the time of a failure,
// which would let the requester scan ports.
func (srv *Server) try(ctx context.Context, h host.Host, p peer.ID, a multiaddr.Multiaddr, requester net.IP) Tried {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	err := errors.New("the connection gater forbids this address")
	if srv.allows(p, a) {
		err = dial(ctx, h, p, a)
	}
	if err == nil {
		return Tried{Addr: a.String()}
	}
	if !requester.Equal(ipOf(a)) {
		<-ctx.Done()
		return Tried{Addr: a.String(), Failure: "unreachable"}
	}
	mtu, _ := srv.mtu(a) // 0 means unknown.
	return Tried{Addr: a.String(), Failure: err.Error(), MTU: mtu}
}

// dial opens a connection and closes it again. It calls the transport directly, because the host
// would reuse one connection for all addresses.
func dial(ctx context.Context, h host.Host, p peer.ID, a multiaddr.Multiaddr) error {
	all, ok := h.Network().(interface {
		TransportForDialing(a multiaddr.Multiaddr) transport.Transport
	})
	if !ok {
		return errors.New("this host has no transports")
	}
	t := all.TransportForDialing(a)
	if t == nil {
		return errors.New("no transport for this address")
	}
	conn, err := t.Dial(ctx, a, p)
	if err != nil {
		return err
	}
	return conn.Close()
}
