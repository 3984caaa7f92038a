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
)

// A Report is the result of a probe: how one peer sees this host.
type Report struct {
	Ahead  time.Duration // minimum offset of the peer's clock from this host's
	SeenAs string        // this host's IP address as the peer observes it; empty through a relay
	Here   bool          // the peer runs on this host, so its dials bypass the firewall
	Tried  []Tried       // nil if the peer was too busy to dial
}

// Tried is the result of dialing an address.
type Tried struct {
	Addr    string `json:"addr"`
	Failure string `json:"failure,omitempty"` // empty if the dial succeeded
	MTU     int    `json:"mtu,omitempty"`     // path MTU in bytes after a failure; 0 if unknown
}

// Request asks the peer of s to dial this host at addrs, and resets s. It returns early if enough
// accepts a result. With an error, the report holds the valid responses received so far.
func Request(ctx context.Context, s network.Stream, addrs []string, enough func(Tried) bool) (Report, error) {
	defer s.Reset()
	defer context.AfterFunc(ctx, func() { s.Reset() })()
	sent := time.Now()
	if err := json.NewEncoder(s).Encode(addrs); err != nil {
		return Report{}, err
	}
	dec := json.NewDecoder(io.LimitReader(s, maxMessageSize))
	var hello greeting
	if err := dec.Decode(&hello); err != nil {
		return Report{}, err
	}
	r := Report{Ahead: clockOffset(hello.Time, sent, time.Now()), SeenAs: hello.SeenAs, Here: isLocal(s.Conn())}
	var err error
	for err == nil && !slices.ContainsFunc(r.Tried, enough) {
		var more []Tried
		err = dec.Decode(&more)
		if err == nil && more != nil {
			r.Tried = append(more, r.Tried...)
		}
	}
	if invalid := checkResponse(r, addrs); invalid != nil {
		return Report{}, invalid
	}
	if errors.Is(err, io.EOF) {
		return r, nil
	}
	return r, err
}

// checkResponse rejects responses that an honest server cannot send. This prevents command
// injection: parts of the response appear in commands that doctor suggests, some with sudo.
func checkResponse(m Report, requested []string) error {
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
	return ip.IsLoopback() || isInterfaceIP(ip)
}

// isInterfaceIP reports whether one of this host's network interfaces has the address ip.
func isInterfaceIP(ip net.IP) bool {
	own, err := net.InterfaceAddrs()
	return err == nil && ip != nil && slices.ContainsFunc(own, func(a net.Addr) bool {
		n, ok := a.(*net.IPNet)
		return ok && n.IP.Equal(ip)
	})
}
