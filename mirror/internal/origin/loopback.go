package origin

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
)

// A server may listen only on the loopback interface because it has no login. So a wildcard does
// not list it for remote clients.

// IsRemote reports whether r is from another machine, or may have been passed on for one. That
// includes this machine's other addresses, to which the mirror tunnels and relays for anyone.
func IsRemote(r *http.Request) bool {
	forwarded := r.Header.Get("Forwarded") != "" || r.Header.Get("X-Forwarded-For") != ""
	if forwarded || strings.Contains(r.UserAgent(), userAgent) {
		return true
	}
	_, isTCP := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	client, _ := netip.ParseAddrPort(r.RemoteAddr)
	return isTCP && !client.Addr().IsLoopback()
}

// LoopbackError is the host of a server that a remote client may not reach. It does not advise
// --mirror-origin, whose first use excludes all other registries.
type LoopbackError string

// Error says how to allow the host.
func (e LoopbackError) Error() string {
	return fmt.Sprintf("%s is on the mirror's loopback interface, and the client may not be; its operator can allow it in config.yaml with mirror_registries: {'%[1]s': {}}", string(e))
}

// Unwrap keeps the refusal from counting as an outage, in which stored responses apply.
func (LoopbackError) Unwrap() error { return ErrUncacheable }

// isNamed reports whether the operator has named the host of u without a wildcard.
func (c *Client) isNamed(u *url.URL) bool {
	for host, r := range c.registries {
		if host == u.Host || (r.upstream != nil && r.upstream.Host == u.Host) {
			return true
		}
	}
	return c.cfg.Named(u)
}

// CheckLoopback fails if u is on the loopback interface, and the client of r must not reach it.
func (c *Client) CheckLoopback(r *http.Request, u *url.URL) error {
	if IsLoopback(u.Host) && (c.cfg.Exposed || IsRemote(r)) && !c.isNamed(u) {
		return LoopbackError(u.Host)
	}
	return nil
}

// IsLocal reports whether a host, scope or URL is on the loopback interface, and is not named. It
// then refers to another server on each machine.
func (c *Client) IsLocal(where string) bool {
	scheme, rest, isURL := strings.Cut(where, "://")
	if !isURL || strings.Contains(scheme, "/") {
		scheme, rest = "https", where
	}
	host, _, _ := strings.Cut(rest, "/")
	return IsLoopback(host) && !c.isNamed(&url.URL{Scheme: scheme, Host: host})
}

// confinedKey is the context key of the error for a dial that leads to the loopback interface.
type confinedKey struct{}

// confine returns the context for connecting to u. The addresses that an exposed mirror dials
// count, because any name can resolve to the loopback interface.
func (c *Client) confine(ctx context.Context, u *url.URL) context.Context {
	if !c.cfg.Exposed || c.isNamed(u) {
		return ctx
	}
	if via, _ := c.proxyFor(u); via != nil { // The caller reports an error.
		return ctx
	}
	return context.WithValue(ctx, confinedKey{}, LoopbackError(u.Host))
}

// confinedTransport applies confine to each request, including the circuit breaker's probes.
type confinedTransport struct {
	client *Client
	next   http.RoundTripper
}

// RoundTrip implements http.RoundTripper.
func (t confinedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	return t.next.RoundTrip(r.WithContext(t.client.confine(r.Context(), r.URL)))
}
