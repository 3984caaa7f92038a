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

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
)

const (
	// App is the application ID under which daemons serve the probe.
	App tapestry.AppID = "doctor"
	// maxDials is the maximum number of addresses that the server dials per request.
	maxDials = 8
	// maxMessageSize limits a request, and the responses to it, in bytes.
	maxMessageSize = 16 << 10
	// dialTimeout bounds the server's dials.
	dialTimeout = 5 * time.Second
	// probeTimeout bounds a whole probe, on both sides.
	probeTimeout = dialTimeout + 3*time.Second
)

// greeting is the server's first response. The second one lists the results of its dials.
type greeting struct {
	Time   time.Time `json:"time"`
	SeenAs string    `json:"seen_as"`
}

// Server responds to the probes of other daemons. Register it with Node.Handle for App.
type Server struct {
	// NewHost returns a new dial-only host with the daemon's transports. The server closes it.
	NewHost func() (host.Host, error)
	// RouteMTU returns the path MTU to an address, which is reported with a failed dial.
	RouteMTU func(multiaddr.Multiaddr) (int, error)

	busy sync.Mutex // held while dialing, so that only one probe dials at a time
}

var (
	_ tapestry.Handler       = (*Server)(nil)
	_ tapestry.StreamHandler = (*Server)(nil)
)

// Deliver rejects all messages, because only a stream reveals the requester's IP address.
func (srv *Server) Deliver(context.Context, tapestry.Message) ([]byte, error) {
	return nil, errors.New("dial-back probes require a stream")
}

// Stream serves one probe. It responds with the local time and the requester's observed IP address,
// and then dials the requested addresses that have this IP. The restriction keeps a requester from
// directing dials at third parties.
func (srv *Server) Stream(ctx context.Context, _ tapestry.GUID, s network.Stream) {
	defer s.Close()
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	// Ignore the error: a stream that does not support deadlines ends with ctx.
	_ = s.SetDeadline(time.Now().Add(probeTimeout))
	var addrs []string
	if err := json.NewDecoder(io.LimitReader(s, maxMessageSize)).Decode(&addrs); err != nil {
		return
	}
	ip := ipOf(s.Conn().RemoteMultiaddr())
	enc := json.NewEncoder(s)
	hello := greeting{Time: time.Now()}
	if ip != nil {
		hello.SeenAs = ip.String()
	}
	if err := enc.Encode(hello); err != nil || ip == nil || !srv.busy.TryLock() {
		return
	}
	defer srv.busy.Unlock()
	// A write error means that the requester has disconnected.
	_ = enc.Encode(srv.dialBack(ctx, s.Conn().RemotePeer(), withIP(addrs, ip)))
}

// ipOf returns the IP address in a, or nil if a has none or is a relay address.
func ipOf(a multiaddr.Multiaddr) net.IP {
	if _, err := a.ValueForProtocol(multiaddr.P_CIRCUIT); err == nil {
		return nil
	}
	ip, err := manet.ToIP(a)
	if err != nil {
		return nil
	}
	return ip
}

// withIP returns up to maxDials of the addresses that have the given IP.
func withIP(addrs []string, ip net.IP) (all []multiaddr.Multiaddr) {
	for _, text := range addrs {
		a, err := multiaddr.NewMultiaddr(text)
		if err == nil && ip != nil && ip.Equal(ipOf(a)) && len(all) < maxDials {
			all = append(all, a)
		}
	}
	return all
}

// dialBack dials p at each address. It uses a fresh host with new source ports, because a stateful
// firewall would admit packets from a port that p has already sent to.
func (srv *Server) dialBack(ctx context.Context, p peer.ID, addrs []multiaddr.Multiaddr) []control.Tried {
	all := make([]control.Tried, len(addrs))
	if len(addrs) == 0 {
		return all
	}
	h, err := srv.NewHost()
	if err != nil {
		return nil
	}
	defer h.Close()
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	var dialing sync.WaitGroup
	for i, a := range addrs {
		dialing.Go(func() {
			all[i].Addr = a.String()
			if err := dial(ctx, h, p, a); err != nil {
				all[i].Failure = err.Error()
				all[i].MTU, _ = srv.RouteMTU(a)
			}
		})
	}
	dialing.Wait()
	return all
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
