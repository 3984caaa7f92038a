package daemon

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"

	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/tapestry-dolr/tapestry/apps/files/folder"
	"github.com/tapestry-dolr/tapestry/internal/base/health"
	"github.com/tapestry-dolr/tapestry/internal/base/unixsocket"
	"github.com/tapestry-dolr/tapestry/internal/p2p/transports"
)

// A listener is an address at which a setting makes the daemon listen.
type listener struct {
	setting string
	network string // as for net.Listen; only "tcp" covers both IP versions
	addr    netip.AddrPort
}

func newListener(setting, network, address string) (listener, error) {
	a, err := net.ResolveTCPAddr(strings.Replace(network, "udp", "tcp", 1), address)
	if err != nil {
		return listener{}, fmt.Errorf("%s: %w", setting, err)
	}
	ip := cmp.Or(a.AddrPort().Addr().Unmap(), netip.IPv4Unspecified())
	return listener{setting, network, netip.AddrPortFrom(ip, a.AddrPort().Port())}, nil
}

// overlayListener returns the listener for a multiaddr, if that has a TCP or UDP port.
func overlayListener(a multiaddr.Multiaddr) (_ listener, ok bool) {
	network, address, err := manet.DialArgs(a)
	if err != nil {
		return listener{}, false
	}
	l, err := newListener("listen", network, address)
	return l, err == nil
}

// port returns the port in the form 4160/udp.
func (l listener) port() string { return fmt.Sprintf("%d/%s", l.addr.Port(), l.network[:3]) }

// isService reports whether a reload can open and close l.
func (l listener) isService() bool {
	key, _, _ := strings.Cut(l.setting, ":")
	return isReloadable(key)
}

// covers reports whether l takes the address of other. Only Linux keeps a specific address from
// sharing its port with a wildcard.
func (l listener) covers(other listener) bool {
	ip, otherIP := l.addr.Addr(), other.addr.Addr()
	wildcard := runtime.GOOS == "linux" && ip.IsUnspecified() && (l.network == "tcp" || ip.Is4() == otherIP.Is4())
	return l.addr.Port() != 0 && l.addr.Port() == other.addr.Port() && l.network[:3] == other.network[:3] && (ip == otherIP || wildcard)
}

// holds reports whether a restart would free the port of l.
func (r predecessor) holds(l listener) bool {
	return r.socket != "" && (r.ports == nil || slices.Contains(r.ports, l.port()))
}

// listenable matches the addresses that the host has a transport for.
var listenable = regexp.MustCompile(`/(tcp/\d+(/ws)?|udp/\d+/(quic-v1(/webtransport)?|webrtc-direct)|p2p-circuit)$`)

// checkListen checks the overlay's addresses. They may share ports with each other.
func (p *plan) checkListen() error {
	if len(p.cfg.Listen) > 0 && !slices.ContainsFunc(p.cfg.Listen, listenable.MatchString) {
		return fmt.Errorf("listen: %s: no transport: want an address that ends in /tcp/PORT or /udp/PORT/quic-v1", p.cfg.Listen[0])
	}
	for _, text := range p.cfg.Listen {
		a, err := multiaddr.NewMultiaddr(text)
		if err != nil {
			return fmt.Errorf("listen: %q: %w", text, err)
		}
		l, ok := overlayListener(a)
		if ok {
			p.listeners[l.addr.Port()] = append(p.listeners[l.addr.Port()], l)
		}
		if ok && p.running.holds(l) { // Only the IP address can be tried.
			a, err = manet.FromNetAddr(net.TCPAddrFromAddrPort(netip.AddrPortFrom(l.addr.Addr(), 0)))
		}
		if err == nil {
			err = transports.CheckListen(a)
		}
		if err != nil {
			return fmt.Errorf("listen: %w with --listen", err)
		}
	}
	return nil
}

// checkListeners checks the addresses of all other settings.
func (p *plan) checkListeners() error {
	for _, s := range []struct{ name, address string }{
		{"proxy", p.services.Proxy.Listen}, {"http", p.cfg.HTTP}, {"health", p.cfg.Health}, {"admin", p.cfg.Admin}, {"mirror", p.cfg.Mirror},
	} {
		if err := p.addListener(s.name, s.address, false); err != nil {
			return err
		}
	}
	for _, c := range p.services.Connect {
		if err := p.addListener("connect: "+c.Name, c.Listen, true); err != nil {
			return err
		}
	}
	return nil
}

// addListener checks that no other setting has the address, and that it is available. retried
// means that the daemon starts without a fixed port, and tries it again later.
func (p *plan) addListener(setting, address string, retried bool) error {
	if address == "" {
		return nil
	}
	l, err := newListener(setting, "tcp", address)
	if err != nil {
		return err
	}
	for _, other := range p.listeners[l.addr.Port()] {
		if l.covers(other) || other.covers(l) {
			return fmt.Errorf("%s: %s: address already in use by the setting %s; choose another port", setting, address, other.setting)
		}
	}
	p.listeners[l.addr.Port()] = append(p.listeners[l.addr.Port()], l)
	if retried && l.addr.Port() != 0 {
		p.retried = append(p.retried, l)
		return nil
	}
	return p.tryListen(l, address)
}

// tryListen checks that a start could open l, whose setting has the given address.
func (p *plan) tryListen(l listener, address string) error {
	if p.running.holds(l) {
		address = netip.AddrPortFrom(l.addr.Addr(), 0).String()
	}
	probe, err := net.Listen("tcp", address)
	if err != nil {
		return fmt.Errorf("%s: %w", l.setting, err)
	}
	return probe.Close()
}

// portWarnings returns a warning for each port without which the daemon would start. current has
// the conditions of the running daemon, which knows best about the ports that it has tried.
func (p *plan) portWarnings(current []health.Condition) (all []health.Condition) {
	for _, l := range p.retried {
		err := p.tryListen(l, l.addr.String())
		for _, c := range current {
			if c.Kind == "port_unavailable" && strings.HasSuffix(c.Subject, "="+l.addr.String()) {
				err = errors.New(c.Text)
			}
		}
		if err != nil {
			all = append(all, health.Condition{
				Kind: "port_unavailable", Subject: l.addr.String(), Severity: health.Warning, Text: err.Error(),
				Fix: "free the port, or correct the address; the daemon would start without it, and keep retrying",
			})
		}
	}
	return all
}

func (p *plan) checkSocket() error {
	path := p.cfg.ControlSocket()
	if err := unixsocket.CheckLength(path); err != nil {
		return fmt.Errorf("control socket: %w: choose a shorter one with --socket", err)
	}
	if folder.SameFile(path, p.running.socket) {
		return nil
	}
	_, err := isStaleSocket(path, p.cfg.Socket == "")
	dir, _ := filepath.Abs(filepath.Dir(path))
	stateDir, _ := filepath.Abs(p.cfg.State)
	if below, _ := filepath.Rel(dir, stateDir); err == nil && !filepath.IsLocal(below) { // Otherwise the daemon creates dir.
		_, err = os.Stat(dir)
	}
	if err == nil {
		err = checkWritable(dir)
	}
	if err != nil {
		return fmt.Errorf("control socket: %w", err)
	}
	return nil
}

// boundPorts returns the ports that the daemon keeps until it stops.
func (d *Daemon) boundPorts() (all []string) {
	for _, a := range d.host.Network().ListenAddresses() {
		if l, ok := overlayListener(a); ok {
			all = append(all, l.port())
		}
	}
	for _, s := range []httpServer{d.edge.public, d.edge.health, d.edge.admin, d.edge.mirror} {
		if s.listener != nil {
			_, port, _ := net.SplitHostPort(s.listener.Addr().String())
			all = append(all, port+"/tcp")
		}
	}
	return all
}

// ports returns the ports that the settings have opened, or nil during the start.
func (d *Daemon) ports() []string {
	s := d.settings.Load()
	if s == nil {
		return nil
	}
	all := d.boundPorts()
	for _, l := range slices.Concat(slices.Collect(maps.Values(s.plan.listeners))...) {
		if l.isService() && l.addr.Port() != 0 {
			all = append(all, l.port())
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}
