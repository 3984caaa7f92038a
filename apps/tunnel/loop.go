package tunnel

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/socket"
	"github.com/tapestry-dolr/tapestry/service"
)

// checkLoops returns an error if the backends and ports of this daemon form a cycle.
func checkLoops(all Settings, self service.Addr, zone string) error {
	ports := map[uint16][]ConnectSpec{}
	for _, c := range all.Connect {
		if number, _ := portOf(c.Listen); c.admits(service.Replica{Addr: self, Zone: zone}) {
			ports[number] = append(ports[number], c)
		}
	}
	leadsTo := map[string][]string{} // acyclic
	for _, e := range all.Expose {
		backend := parseAddrPort(e.Backend)
		for _, c := range ports[backend.Port()] {
			if !reaches(backend, parseAddrPort(c.Listen)) {
				continue
			}
			if hasPath(leadsTo, c.Name, e.Name) {
				return badRequest(fmt.Errorf("forwarding loop: %s is exposed at %s, where connect %s listens and leads back to it; give connect another port",
					e.Name, e.Backend, c.Name))
			}
			leadsTo[e.Name] = append(leadsTo[e.Name], c.Name)
		}
	}
	return nil
}

func hasPath(edges map[string][]string, from, to string) bool {
	return from == to || slices.ContainsFunc(edges[from], func(next string) bool { return hasPath(edges, next, to) })
}

// maxChainedDials limits the concurrent dials of one port on behalf of backends. Further ones wait.
const maxChainedDials = 256

// dialBackend dials a TCP server. If the address is a port of this daemon, it dials that port's
// service instead. So a chain of services succeeds only if it ends at a real server, which stops
// the loops that checkLoops cannot see: those through host names or several daemons.
func (f *Forwarder) dialBackend(ctx context.Context, address string) (net.Conn, error) {
	var own atomic.Pointer[port]
	d := net.Dialer{Control: func(_, resolved string, _ syscall.RawConn) error {
		if p := f.portAt(parseAddrPort(resolved)); p != nil {
			own.Store(p)
			return errors.New("the port belongs to this daemon")
		}
		return nil
	}}
	c, err := d.DialContext(ctx, "tcp", address)
	p := own.Load()
	if err == nil || p == nil {
		return c, err
	}
	select {
	case p.chained <- struct{}{}:
		defer func() { <-p.chained }()
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-time.After(slowDialDelay / 2): // Less than the earlier dials of a loop wait.
		return nil, fmt.Errorf("%s leads to the service %s, which is overloaded or a forwarding loop", address, p.name)
	}
	onward := f.dialers.acquire(p.route.Load().ConnectSpec)
	defer onward.release()
	c, err = onward.DialContext(ctx, "tcp", p.name)
	if err != nil {
		return nil, fmt.Errorf("%s is this daemon's own port for connect: %w", address, err)
	}
	return guardedDuplex{c.(socket.Duplex), p.tunnels.guard(c, func() { socket.Reset(c) })}, nil
}

// A guardedDuplex ends its guard when it is closed.
type guardedDuplex struct {
	socket.Duplex
	stop func()
}

func (c guardedDuplex) Close() error {
	c.stop()
	return c.Duplex.Close()
}

func (c guardedDuplex) Reset() error {
	socket.Reset(c.Duplex)
	return nil
}

// portAt returns the port that would accept a connection to a, or nil.
func (f *Forwarder) portAt(a netip.AddrPort) *port {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range f.ports {
		if p.addr.Port() == a.Port() && p.ctx.Err() == nil && p.listenError() == nil && reaches(a, p.addr) {
			return p
		}
	}
	return nil
}

// reaches reports whether a connection to dialed arrives at a listener of this host.
func reaches(dialed, listener netip.AddrPort) bool {
	to := dialed.Addr()
	switch to {
	case netip.IPv4Unspecified():
		to = loopback
	case netip.IPv6Unspecified():
		to = netip.IPv6Loopback()
	}
	bound := listener.Addr()
	return to.IsValid() && dialed.Port() == listener.Port() && (to == bound || (bound.IsUnspecified() && isLocal(to)))
}

var loopback = netip.AddrFrom4([4]byte{127, 0, 0, 1})

func isLocal(ip netip.Addr) bool {
	if ip.IsLoopback() {
		return true
	}
	all, _ := net.InterfaceAddrs()
	return slices.ContainsFunc(all, func(a net.Addr) bool {
		network, ok := a.(*net.IPNet)
		return ok && network.IP.Equal(ip.AsSlice())
	})
}

// parseAddrPort parses HOST:PORT. The IP address is invalid if the host needs a DNS lookup.
func parseAddrPort(address string) netip.AddrPort {
	host, _, _ := net.SplitHostPort(address)
	ip, _ := netip.ParseAddr(host)
	switch strings.ToLower(host) {
	case "":
		ip = netip.IPv4Unspecified()
	case "localhost":
		ip = loopback
	}
	port, _ := portOf(address)
	return netip.AddrPortFrom(ip.Unmap().WithZone(""), port)
}

// addrPortOf returns the zero value unless a is a TCP address.
func addrPortOf(a net.Addr) netip.AddrPort {
	if _, ok := a.(*net.TCPAddr); !ok {
		return netip.AddrPort{}
	}
	return parseAddrPort(a.String())
}
