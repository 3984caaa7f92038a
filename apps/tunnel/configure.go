package tunnel

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/service"
)

// Settings are the permanent services of a daemon.
type Settings struct {
	Expose  []ExposeSpec
	Connect []ConnectSpec
	Proxy   ProxySpec
	// RetryPorts makes an unavailable port of Connect a condition instead of an error.
	RetryPorts bool
}

// Check returns the error that Configure would return at a node with the given peer ID and zone,
// if it has no other services and the ports are free.
func (s Settings) Check(self peer.ID, zone string) error {
	if _, err := s.normalize(); err != nil {
		return err
	}
	if err := s.checkConflicts(self, zone); err != nil {
		return fmt.Errorf("expose: %w", err)
	}
	return nil
}

// normalize validates each entry, reads its files, and replaces it by its canonical form.
func (s *Settings) normalize() (backends []*backendConfig, _ error) {
	s.Expose = slices.Clone(s.Expose)
	for i, spec := range s.Expose {
		cfg, err := newBackendConfig(spec)
		if err != nil {
			return nil, badRequest(fmt.Errorf("expose: %s: %w", spec.Name, err))
		}
		s.Expose[i] = cfg.ExposeSpec
		backends = append(backends, cfg)
	}
	s.Connect = slices.Clone(s.Connect)
	for i, spec := range s.Connect {
		if err := spec.Validate(); err != nil {
			return nil, badRequest(fmt.Errorf("connect: %w", err))
		}
		s.Connect[i].Name = strings.ToLower(spec.Name)
	}
	return backends, nil
}

// Configure replaces the services of its previous call, or changes nothing and returns an error.
// report gets the events of the services that it starts, from several goroutines.
//
// An entry is identified by its name and address. If only its options change, its connections stay
// open. Entries that are gone are drained. In both cases, a connection is reset if the entries of
// its name no longer allow or pin the remote peer.
func (f *Forwarder) Configure(s Settings, report func(Event)) error {
	backends, err := s.normalize()
	if err != nil {
		return err
	}
	if err := f.configure(s, backends, report); err != nil {
		return err
	}
	f.recheck()
	return nil
}

// configure does the part of Configure that needs f.mu.
func (f *Forwarder) configure(s Settings, backends []*backendConfig, report func(Event)) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.stopped() {
		return tapestry.ErrDraining
	}
	all := f.specs(func(configured bool) bool { return !configured })
	all.Connect = append(all.Connect, s.Connect...)
	all.Expose = append(all.Expose, s.Expose...)
	if err := f.checkConflicts(all); err != nil {
		return fmt.Errorf("expose: %w", err)
	}
	var plan portPlan
	f.planPorts(&plan, s, report)
	f.planProxy(&plan, s.Proxy, report)
	plan.updates = append(plan.updates, func() {
		f.entries = slices.Concat(s.Connect, s.Proxy.Names)
		f.updateOptions()
	})
	if err := plan.apply(); err != nil {
		return err
	}
	f.replaceBackends(backends, report)
	for _, b := range f.backends {
		if b.configured && b.ctx.Err() != nil {
			b.narrow(s.Expose) // A change of address must not delay a revocation.
		}
	}
	return nil
}

// active returns the backends and ports that are not draining. It requires f.mu.
func (f *Forwarder) active() Settings { return f.specs(func(bool) bool { return true }) }

// specs is like active, but selects by whether Configure has started them.
func (f *Forwarder) specs(include func(configured bool) bool) (s Settings) {
	for _, b := range f.backends {
		if b.ctx.Err() == nil && include(b.configured) {
			s.Expose = append(s.Expose, b.config.Load().ExposeSpec)
		}
	}
	for _, p := range f.ports {
		if p.ctx.Err() == nil && include(p.configured) {
			s.Connect = append(s.Connect, p.spec)
		}
	}
	return s
}

// An entryKey identifies a backend or a port.
type entryKey struct{ name, address string }

// checkConflicts returns an error if all has a backend twice, or a loop.
func (f *Forwarder) checkConflicts(all Settings) error {
	e := stack.Of(f.node).Endpoint
	return all.checkConflicts(e.Self, e.Zone)
}

func (s Settings) checkConflicts(self peer.ID, zone string) error {
	seen := map[entryKey]bool{}
	for _, spec := range s.Expose {
		key := entryKey{spec.Name, spec.Backend}
		if seen[key] {
			return fmt.Errorf("this daemon already exposes %s, at %s", spec.Name, spec.Backend)
		}
		seen[key] = true
	}
	return checkLoops(s, service.Addr{Peer: self}, zone)
}

func (f *Forwarder) replaceBackends(configs []*backendConfig, report func(Event)) {
	old := map[entryKey]*backend{}
	for _, b := range f.backends {
		if b.configured && b.ctx.Err() == nil {
			old[entryKey{b.name, b.address}] = b
		}
	}
	for _, cfg := range configs {
		key := entryKey{cfg.Name, cfg.Backend}
		if b := old[key]; b != nil {
			b.reconfigure(cfg)
			delete(old, key)
		} else {
			f.startBackend(context.Background(), cfg, report).configured = true
		}
	}
	for _, b := range old {
		b.cancel()
	}
}

// A portPlan is a change of the listening sockets, which is the part of Configure that can fail.
type portPlan struct {
	added   []newListener
	removed []*acceptor
	updates []func()
}

type newListener struct {
	setting, address string
	retry            bool
	start            func(net.Listener)
}

func (n newListener) listen() (net.Listener, error) {
	if n.retry {
		return listenOrRetry(n.address)
	}
	return net.Listen("tcp", n.address)
}

func (f *Forwarder) planPorts(plan *portPlan, s Settings, report func(Event)) {
	old := slices.DeleteFunc(slices.Clone(f.ports), func(p *port) bool { return !p.configured || p.ctx.Err() != nil })
	for _, spec := range s.Connect {
		i := slices.IndexFunc(old, func(p *port) bool { return p.name == spec.Name && p.spec.Listen == spec.Listen })
		if i < 0 {
			start := func(l net.Listener) {
				p := f.newPort(context.Background(), spec, l, report)
				p.configured = true
				p.start(l)
			}
			plan.added = append(plan.added, newListener{"connect: " + spec.Name, spec.Listen, s.RetryPorts, start})
			continue
		}
		p := old[i]
		old = slices.Delete(old, i, i+1)
		plan.updates = append(plan.updates, func() { p.spec = spec })
	}
	for _, p := range old {
		plan.removed = append(plan.removed, p.acceptor)
	}
}

func (f *Forwarder) planProxy(plan *portPlan, spec ProxySpec, report func(Event)) {
	if f.proxy != nil && f.proxy.ctx.Err() == nil && f.proxy.spec.Load().Listen == spec.Listen {
		plan.updates = append(plan.updates, func() { f.proxy.spec.Store(&spec) })
		return
	}
	if f.proxy != nil {
		plan.removed = append(plan.removed, f.proxy.acceptor)
		plan.updates = append(plan.updates, func() { f.proxy = nil })
	}
	if spec.Listen != "" {
		plan.added = append(plan.added, newListener{"proxy", spec.Listen, false, func(l net.Listener) { f.startProxy(spec, l, report) }})
	}
}

// apply carries out the plan, or changes nothing.
func (plan *portPlan) apply() error {
	var freed []*acceptor
	for _, a := range plan.removed {
		if slices.ContainsFunc(plan.added, func(n newListener) bool { return parseAddrPort(n.address).Port() == a.addr.Port() }) {
			a.listener.Close()
			freed = append(freed, a)
		}
	}
	var listeners []net.Listener
	for _, n := range plan.added {
		l, err := n.listen()
		if err != nil {
			return errors.Join(fmt.Errorf("%s: %w", n.setting, err), rollBack(listeners, freed))
		}
		listeners = append(listeners, l)
	}
	for _, a := range plan.removed {
		a.close()
	}
	for _, update := range plan.updates {
		update()
	}
	for i, n := range plan.added {
		n.start(listeners[i])
	}
	return nil
}

// rollBack closes new listeners, and restores those that had made way for them.
func rollBack(opened []net.Listener, freed []*acceptor) error {
	for _, l := range opened {
		l.Close()
	}
	var errs []error
	for _, a := range freed {
		l, err := listenOrRetry(a.listener.Addr().String())
		if err != nil {
			errs = append(errs, fmt.Errorf("a previous port is lost until the next reload: %w", err))
			a.cancel()
			continue
		}
		a.accept(l)
	}
	return errors.Join(errs...)
}
