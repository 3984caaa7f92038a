package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p"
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
	// witnessApp is the application ID under which daemons serve the probe.
	witnessApp tapestry.AppID = "doctor"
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

// witness responds to the probes of other daemons.
type witness struct {
	d    *Daemon
	busy sync.Mutex // held while dialing, so that only one probe dials at a time
}

var (
	_ tapestry.Handler       = (*witness)(nil)
	_ tapestry.StreamHandler = (*witness)(nil)
)

// Deliver rejects all messages, because only a stream reveals the requester's IP address.
func (w *witness) Deliver(context.Context, tapestry.Message) ([]byte, error) {
	return nil, errors.New("dial-back probes require a stream")
}

// Stream serves one probe. It responds with the local time and the requester's observed IP address,
// and then dials the requested addresses that have this IP. The restriction keeps a requester from
// directing dials at third parties.
func (w *witness) Stream(ctx context.Context, _ tapestry.GUID, s network.Stream) {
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
	answer := json.NewEncoder(s)
	hello := greeting{Time: time.Now()}
	if ip != nil {
		hello.SeenAs = ip.String()
	}
	if err := answer.Encode(hello); err != nil || ip == nil || !w.busy.TryLock() {
		return
	}
	defer w.busy.Unlock()
	// A write error means that the requester has disconnected.
	_ = answer.Encode(w.d.dialBack(ctx, s.Conn().RemotePeer(), withIP(addrs, ip)))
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
func (d *Daemon) dialBack(ctx context.Context, p peer.ID, addrs []multiaddr.Multiaddr) []control.Tried {
	all := make([]control.Tried, len(addrs))
	if len(addrs) == 0 {
		return all
	}
	secured, err := transports(d.cfg.SwarmKeyFile)
	if err != nil {
		return nil
	}
	h, err := libp2p.New(privateNetwork(d.secrets.Load().swarm), secured, libp2p.NoListenAddrs, libp2p.DisableMetrics())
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
				all[i].MTU, _ = routeMTU(a)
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

// askWitness asks the neighbor p for its clock and for this node's observed IP address, and to dial
// this node at addrs.
func (d *Daemon) askWitness(ctx context.Context, p peer.ID, addrs []string) (m control.Member, err error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	s, err := d.node.OpenStreamTo(ctx, peer.AddrInfo{ID: p}, tapestry.GUID{}, witnessApp)
	if err != nil {
		return m, err
	}
	defer s.Reset()
	defer context.AfterFunc(ctx, func() { s.Reset() })()
	sent := time.Now()
	if err := json.NewEncoder(s).Encode(addrs); err != nil {
		return m, err
	}
	answers := json.NewDecoder(io.LimitReader(s, maxMessageSize))
	var hello greeting
	if err := answers.Decode(&hello); err != nil {
		return m, err
	}
	m = control.Member{Peer: p.String(), AheadS: clockOffset(hello.Time, sent, time.Now()).Seconds(), SeenAs: hello.SeenAs, Here: isLocal(s.Conn())}
	// A server that is busy with another probe closes the stream after the greeting.
	if err := answers.Decode(&m.Tried); err != nil && !errors.Is(err, io.EOF) {
		return m, err
	}
	return m, checkResponse(m, addrs)
}

// checkResponse rejects responses that an honest server cannot send. This prevents command
// injection: parts of the response appear in commands that doctor suggests, some with sudo.
func checkResponse(m control.Member, requested []string) error {
	if ip, err := netip.ParseAddr(m.SeenAs); (err != nil || ip.Zone() != "") && m.SeenAs != "" { // an IPv6 zone can hold arbitrary text
		return fmt.Errorf("observed address %q is not an IP address", m.SeenAs)
	}
	for _, t := range m.Tried {
		if !slices.Contains(requested, t.Addr) {
			return fmt.Errorf("response lists %q, which was not requested", t.Addr)
		}
	}
	return nil
}

// clockOffset returns the smallest offset of a remote clock that is consistent with its showing t
// at some point between sent and received. A positive offset means that the remote clock is ahead.
func clockOffset(t, sent, received time.Time) time.Duration {
	switch {
	case t.Before(sent.Round(0)): // Round(0) strips the monotonic reading, which is local to this host
		return t.Sub(sent)
	case t.After(received.Round(0)):
		return t.Sub(received)
	}
	return 0
}

// isLocal reports whether the remote end of c is on this host.
func isLocal(c network.Conn) bool {
	ip := ipOf(c.RemoteMultiaddr())
	own, err := net.InterfaceAddrs()
	return err == nil && ip != nil && slices.ContainsFunc(own, func(a net.Addr) bool {
		n, ok := a.(*net.IPNet)
		return ok && n.IP.Equal(ip)
	})
}
