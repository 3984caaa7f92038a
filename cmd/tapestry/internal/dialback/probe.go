package dialback

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
)

// Probe asks the neighbor p for its clock and for this node's observed IP address, and to dial
// this node at addrs.
func Probe(ctx context.Context, node *tapestry.Node, p peer.ID, addrs []string) (m control.Member, err error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	s, err := node.OpenStreamTo(ctx, peer.AddrInfo{ID: p}, tapestry.GUID{}, App)
	if err != nil {
		return m, err
	}
	defer s.Reset()
	defer context.AfterFunc(ctx, func() { s.Reset() })()
	sent := time.Now()
	if err := json.NewEncoder(s).Encode(addrs); err != nil {
		return m, err
	}
	dec := json.NewDecoder(io.LimitReader(s, maxMessageSize))
	var hello greeting
	if err := dec.Decode(&hello); err != nil {
		return m, err
	}
	m = control.Member{Peer: p.String(), AheadS: clockOffset(hello.Time, sent, time.Now()).Seconds(), SeenAs: hello.SeenAs, Here: isLocal(s.Conn())}
	// A server that is busy with another probe closes the stream after the greeting.
	if err := dec.Decode(&m.Tried); err != nil && !errors.Is(err, io.EOF) {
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
	return ip.IsLoopback() || err == nil && ip != nil && slices.ContainsFunc(own, func(a net.Addr) bool {
		n, ok := a.(*net.IPNet)
		return ok && n.IP.Equal(ip)
	})
}
