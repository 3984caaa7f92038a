package tunnel

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint"
	"github.com/tapestry-dolr/tapestry/service"
)

// handshakeTimeout bounds the wait for a request from a client of the proxy.
const handshakeTimeout = 30 * time.Second

// errNotListed marks a destination that the proxy does not serve.
var errNotListed = errors.New("the proxy does not lead there")

// A proxy serves SOCKS5 and HTTP on one port. It dials services, and never a network address.
type proxy struct {
	*acceptor
	spec atomic.Pointer[ProxySpec]
}

// startProxy requires f.mu, and that f has not stopped.
func (f *Forwarder) startProxy(spec ProxySpec, l net.Listener, report func(Event)) {
	p := &proxy{acceptor: f.newAcceptor(context.Background(), l, report)}
	p.spec.Store(&spec)
	// Clients choose the names, so these cannot be the labels of metrics.
	p.tunnels = f.newTunnels("*", "proxy", p.permits)
	p.serve = p.serveConn
	p.accept(l)
	f.proxy = p
	f.running.Go(func() {
		report(infof("services are reachable by name through the SOCKS5 and HTTP proxy at %s", p.addr))
		p.warnIfPublic("the proxy, with this host's identity")
		if f.isOpen() {
			report(warningf("the overlay is open, so anyone who joins it can pose as a service whose peer IDs proxy_names or connect does not pin"))
		}
		<-p.ctx.Done()
		p.drain()
	})
}

// permits reports whether a connection to a replica may stay open. If the proxy has been replaced,
// its successor must list the name too.
func (p *proxy) permits(replica service.Addr) bool {
	target, err := p.target(replica.Service)
	if err != nil || !target.trusts(replica) {
		return false
	}
	if p.ctx.Err() == nil {
		return true
	}
	p.f.mu.Lock()
	successor := p.f.proxy
	p.f.mu.Unlock()
	if successor != nil {
		_, err = successor.target(replica.Service)
	}
	return err == nil && p.f.settingsTrust(target.Name, replica)
}

// target returns the service and the options for a host name.
func (p *proxy) target(host string) (ConnectSpec, error) {
	if net.ParseIP(host) != nil {
		return ConnectSpec{}, fmt.Errorf("%s: %w: want a service name; with SOCKS, use socks5h", host, errNotListed)
	}
	// Otherwise "db." would be a service of its own, without the pinned peers of "db".
	name, err := endpoint.CanonicalName(strings.TrimRight(host, "."))
	if err != nil {
		return ConnectSpec{}, fmt.Errorf("%w: %w", errNotListed, err)
	}
	spec := ConnectSpec{}
	if own := p.spec.Load(); own.OnlyNames || len(own.Names) > 0 {
		i := slices.IndexFunc(own.Names, func(s ConnectSpec) bool { return strings.EqualFold(s.Name, name) })
		if i < 0 {
			return spec, fmt.Errorf("%s: %w: proxy_names does not list it", name, errNotListed)
		}
		spec = own.Names[i]
	}
	spec.Name = name
	return p.f.resolve(spec), nil
}

// newTarget is like target, but fails while the proxy drains. The ports whose pinned peers it
// inherits may have stopped with it.
func (p *proxy) newTarget(host string) (ConnectSpec, error) {
	target, err := p.target(host)
	if p.ctx.Err() != nil || p.f.stopped() {
		return ConnectSpec{}, errors.New("the proxy is stopping")
	}
	return target, err
}

// dial connects to the service with the given host name.
func (p *proxy) dial(ctx context.Context, host string) (net.Conn, error) {
	target, err := p.newTarget(host)
	if err != nil {
		return nil, err
	}
	d := p.f.dialers.acquire(target)
	defer d.release()
	remote, err := d.DialContext(ctx, "tcp", target.Name)
	if err == nil {
		d.keep()
	}
	return remote, err
}

// serveConn tells the protocols apart by the first byte.
func (p *proxy) serveConn(ctx context.Context, local net.Conn) {
	defer local.Close()
	defer context.AfterFunc(ctx, func() { local.Close() })() // socket.ResetOnClose marks a truncation.
	local.SetReadDeadline(time.Now().Add(handshakeTimeout))
	first := make([]byte, 1)
	if _, err := io.ReadFull(local, first); err != nil {
		return
	}
	switch {
	case first[0] == socksVersion:
		p.serveSOCKS(ctx, local)
	case 'A' <= first[0] && first[0] <= 'Z':
		p.serveHTTP(ctx, local, first)
	default:
		p.fail(errors.New("a client of the proxy uses another protocol: want socks5h:// or http://"))
	}
}
