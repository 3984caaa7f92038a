package nodehost

import (
	"errors"
	"net/netip"
	"sync"
	"time"

	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
)

// By default, libp2p allows a burst of 16 connections with one IPv4 address or IPv6 /56, and then
// one in 5 s. Inbound and outbound ones count together, so the node's failed handshakes must stay
// below that rate, or the host refuses the peer when it returns.
const (
	failureInterval = 6 * time.Second
	maxFailureBurst = 10
	// maxStaleBurst applies to unpromising addresses, and leaves the rest to the others.
	maxStaleBurst = 6
)

// ErrProbeRate means that a probe has sent nothing, so it says nothing about its address.
var ErrProbeRate = errors.New("rate limit exceeded: too many handshakes with that IP address have failed")

// A failureRate limits the rate of failed handshakes per subnet. It is safe for concurrent use. A
// nil failureRate has no limit.
type failureRate struct {
	mu     sync.Mutex
	fullAt lru.Cache[netip.Prefix, time.Time] // when a subnet has its whole burst again
}

// spend charges n handshakes at a, unless that would exceed burst. A negative n is a refund.
func (r *failureRate) spend(a multiaddr.Multiaddr, n, burst int) bool {
	ip := addrs.IP(a)
	if r == nil || !ip.IsValid() || ip.IsLoopback() {
		return true
	}
	subnet := netip.PrefixFrom(ip, min(ip.BitLen(), 56)).Masked()
	r.mu.Lock()
	defer r.mu.Unlock()
	fullAt, _ := r.fullAt.Get(subnet)
	debt := max(time.Until(fullAt), 0) + time.Duration(n)*failureInterval
	if debt > time.Duration(burst)*failureInterval {
		return false
	}
	r.fullAt.Add(subnet, time.Now().Add(debt))
	return true
}
