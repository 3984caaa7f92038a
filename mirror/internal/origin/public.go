package origin

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"syscall"
	"time"
)

// ErrPrivateAddress reports a redirect to a host that is neither listed nor public.
var ErrPrivateAddress = fmt.Errorf("a redirect leads to a private address that is not listed: %w", ErrUncacheable)

// reserved lists the ranges that lead into a network, besides those that netip knows.
var reserved = []netip.Prefix{
	netip.MustParsePrefix("0.0.0.0/8"), netip.MustParsePrefix("100.64.0.0/10"), netip.MustParsePrefix("192.0.0.0/24"),
	netip.MustParsePrefix("198.18.0.0/15"), netip.MustParsePrefix("240.0.0.0/4"), netip.MustParsePrefix("fec0::/10"),
	netip.MustParsePrefix("64:ff9b:1::/48"),
}

// nat64 is the prefix whose addresses end with an IPv4 address.
var nat64 = netip.MustParsePrefix("64:ff9b::/96")

func isPrivate(a netip.Addr) bool {
	if a = a.Unmap().WithZone(""); nat64.Contains(a) {
		a = netip.AddrFrom4([4]byte(a.AsSlice()[12:]))
	}
	return !a.IsGlobalUnicast() || a.IsPrivate() || slices.ContainsFunc(reserved, func(p netip.Prefix) bool { return p.Contains(a) })
}

// newPublicTransport returns a transport that connects only to public addresses. It checks the
// address that it dials, so a name that changes its address gains nothing.
func newPublicTransport() *http.Transport {
	dialer := net.Dialer{Timeout: connectTimeout, KeepAlive: 30 * time.Second, Control: func(_, address string, _ syscall.RawConn) error {
		if a, err := netip.ParseAddrPort(address); err != nil || isPrivate(a.Addr()) {
			return ErrPrivateAddress
		}
		return nil
	}}
	t := newTransport(nil)
	t.Proxy, t.DialContext = nil, dialer.DialContext
	return t
}

// transportFor returns the transport for one round trip.
func (x *exchange) transportFor(r *http.Request) (http.RoundTripper, error) {
	listed := x.request.Listed
	switch {
	case listed == nil:
		return x.transport, nil
	case listed(r.URL):
		return x.client.transport(r.URL.Host)
	}
	if a, err := netip.ParseAddr(r.URL.Hostname()); IsLoopback(r.URL.Host) || (err == nil && isPrivate(a)) {
		return nil, ErrPrivateAddress
	}
	if custom := x.client.cfg.Transport; custom != nil {
		return custom, nil
	}
	if proxy, _ := http.ProxyFromEnvironment(r); proxy == nil {
		return x.client.publicTransport, nil
	}
	if resolvesToPrivate(r.Context(), r.URL.Hostname()) {
		return nil, ErrPrivateAddress
	}
	return x.client.defaultTransport, nil
}

// resolvesToPrivate is the check for a name that a proxy dials. Only the proxy may be able to
// resolve it.
func resolvesToPrivate(ctx context.Context, name string) bool {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	addrs, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", name)
	return slices.ContainsFunc(addrs, isPrivate)
}
