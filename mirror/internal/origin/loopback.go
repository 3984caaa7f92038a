package origin

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"time"
)

// A server may listen only on the loopback interface because it has no login. So a remote client
// reaches it through the mirror only if the operator has named it.

type remoteKey struct{}

// AsRemote returns a context whose requests to the mirror are those of a remote client.
func AsRemote(ctx context.Context) context.Context { return context.WithValue(ctx, remoteKey{}, true) }

// IsRemote reports whether r is from another machine, or may have been passed on for one. That
// includes this machine's other addresses, to which the mirror tunnels and relays for anyone.
func IsRemote(r *http.Request) bool {
	forwarded := r.Header.Get("Forwarded") != "" || r.Header.Get("X-Forwarded-For") != ""
	if forwarded || strings.Contains(r.UserAgent(), userAgent) || r.Context().Value(remoteKey{}) != nil {
		return true
	}
	_, isTCP := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	client, _ := netip.ParseAddrPort(r.RemoteAddr)
	return isTCP && !client.Addr().IsLoopback()
}

// loopbackError is the host of a server that a remote client may not reach. It does not advise
// --mirror-origin, whose first use excludes all other registries.
type loopbackError string

func (e loopbackError) Error() string {
	return fmt.Sprintf("%s is on the mirror's loopback interface, and the client is not; its operator can allow it in config.yaml with mirror_registries: {'%[1]s': {}}", string(e))
}

// Unwrap keeps the refusal from counting as an outage, in which stored responses apply.
func (loopbackError) Unwrap() error { return ErrUncacheable }

// confines reports whether a client must not reach u if that is on the loopback interface.
func (c *Client) confines(u *url.URL, remote bool) bool {
	for host, r := range c.registries {
		if host == u.Host || (r.upstream != nil && r.upstream.Host == u.Host) {
			return false
		}
	}
	return remote && !c.cfg.Named(u)
}

// CheckLoopback fails if u is known to be on the loopback interface, and the client must not reach
// it there.
func (c *Client) CheckLoopback(u *url.URL, remote bool) error {
	if (IsLoopback(u.Host) || c.loopback.names.Contains(u.Hostname())) && c.confines(u, remote) {
		return loopbackError(u.Host)
	}
	return nil
}

// IsLocal reports whether a host, scope or URL is known to be on the loopback interface, and is not
// listed. Its name then refers to another server on each machine.
func (c *Client) IsLocal(where string) bool {
	scheme, rest, isURL := strings.Cut(where, "://")
	if !isURL || strings.Contains(scheme, "/") {
		scheme, rest = "https", where
	}
	host, _, _ := strings.Cut(rest, "/")
	return c.CheckLoopback(&url.URL{Scheme: scheme, Host: host}, true) != nil
}

// dialCheckKey is the context key of a function that approves each address before it is dialed.
type dialCheckKey struct{}

func isLoopbackAddr(a netip.Addr) bool { return a.IsLoopback() || a.Unmap().IsUnspecified() }

// confine returns the context for connecting to u. The addresses that are dialed count, because a
// name can have any.
func (c *Client) confine(ctx context.Context, u *url.URL, remote bool) (context.Context, error) {
	confined := c.confines(u, remote)
	if via, _ := c.proxyFor(u); via != nil { // The caller reports an error.
		if confined && IsLoopback(via.Host) && c.resolvesToLoopback(ctx, u.Hostname()) {
			return nil, loopbackError(u.Host)
		}
		return ctx, c.CheckLoopback(u, remote)
	}
	return context.WithValue(ctx, dialCheckKey{}, func(a netip.Addr) error {
		if confined && isLoopbackAddr(a) {
			return loopbackError(u.Host)
		}
		// A remote client must not reuse a connection to the loopback interface.
		if err := c.loopback.set(u.Hostname(), isLoopbackAddr(a)); err != nil {
			c.warnings.Warnw("cannot store the names of servers on the loopback interface", "error", err)
		}
		return nil
	}), c.CheckLoopback(u, remote)
}

// resolvesToLoopback is the check for a name that a proxy on the loopback interface dials. There,
// DNS may drop the queries for outside names, so the wait is short, and not repeated for a while.
func (c *Client) resolvesToLoopback(ctx context.Context, name string) bool {
	if c.unresolved.Has(name) {
		return false
	}
	result := make(chan bool, 1)
	go func() {
		isLoopback := resolvesTo(context.WithoutCancel(ctx), name, isLoopbackAddr)
		if isLoopback {
			c.unresolved.Remove(name)
		}
		result <- isLoopback
	}()
	select {
	case isLoopback := <-result:
		return isLoopback
	case <-time.After(localLookupTimeout):
		c.unresolved.Put(name, struct{}{})
		return false
	}
}

// confinedTransport applies confine to each request.
type confinedTransport struct {
	client *Client
	next   http.RoundTripper
	remote bool
}

// RoundTrip implements http.RoundTripper.
func (t confinedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	ctx, err := t.client.confine(r.Context(), r.URL, t.remote)
	if err != nil {
		return nil, err
	}
	resp, err := t.next.RoundTrip(r.WithContext(ctx))
	if err != nil {
		return nil, err
	}
	if err := t.client.CheckLoopback(r.URL, t.remote); err != nil { // It may have got another request's new connection.
		resp.Body.Close()
		return nil, err
	}
	return resp, nil
}
