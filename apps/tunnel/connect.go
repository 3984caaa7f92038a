package tunnel

import (
	"context"
	"errors"
	"fmt"
	"net"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/socket"
	"github.com/tapestry-dolr/tapestry/service"
)

// Connect forwards the connections to a local address to the replicas of a service. It continues in
// the background until ctx is done or f stops, and then closes done. report is called for each
// change of state, from several goroutines.
func (f *Forwarder) Connect(ctx context.Context, spec ConnectSpec, report func(Event)) (done <-chan struct{}, err error) {
	if err := spec.Validate(); err != nil {
		return nil, badRequest(err)
	}
	spec.Name = strings.ToLower(spec.Name)
	l, err := net.Listen("tcp", spec.Listen)
	if err != nil {
		return nil, err
	}
	spec.Listen = l.Addr().String()
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.stopped() {
		return nil, errors.Join(tapestry.ErrDraining, l.Close())
	}
	all := f.active()
	all.Connect = append(all.Connect, spec)
	if err := f.checkConflicts(all); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	p := f.newPort(ctx, spec, l, report)
	p.start(l)
	f.updateOptions()
	return p.done, nil
}

// A port is a local address that leads to a service.
type port struct {
	*acceptor
	name       string
	route      atomic.Pointer[route]
	chained    chan struct{} // a semaphore for Forwarder.dialBackend
	done       chan struct{}
	configured bool        // started by Configure
	spec       ConnectSpec // without inherited options; guarded by Forwarder.mu
}

// A route is one version of the options in effect for a port.
type route struct {
	ConnectSpec
	ctx      context.Context // canceled when the route is replaced, or the port starts to drain
	cancel   context.CancelFunc
	unserved atomic.Bool // no replica is available
}

func (f *Forwarder) newPort(ctx context.Context, spec ConnectSpec, l net.Listener, report func(Event)) *port {
	p := &port{acceptor: f.newAcceptor(ctx, l, report), name: spec.Name, chained: make(chan struct{}, maxChainedDials), done: make(chan struct{})}
	p.tunnels = f.newTunnels(p.name, "connect", p.permits)
	p.serve = p.forward
	p.spec = spec
	return p
}

// permits reports whether a connection to a replica may stay open.
func (p *port) permits(replica service.Addr) bool {
	draining := p.configured && p.ctx.Err() != nil
	return p.route.Load().trusts(replica) && (!draining || p.f.settingsTrust(p.name, replica))
}

// start requires Forwarder.mu, and that the Forwarder has not stopped.
func (p *port) start(l net.Listener) {
	p.updateRoute()
	p.accept(l)
	p.f.ports = append(p.f.ports, p)
	p.f.running.Go(p.run)
}

// updateRoute applies the current options to new connections. It requires Forwarder.mu.
func (p *port) updateRoute() {
	spec := p.f.options.forPort(p.spec, p.configured)
	old := p.route.Load()
	if old != nil && reflect.DeepEqual(old.ConnectSpec, spec) {
		return
	}
	r := &route{ConnectSpec: spec}
	r.ctx, r.cancel = context.WithCancel(p.ctx)
	p.route.Store(r)
	if old != nil {
		old.cancel()
	}
}

func (p *port) run() {
	defer close(p.done)
	p.f.mu.Lock()
	listening := p.listenError() == nil
	p.f.mu.Unlock()
	if listening {
		p.report(infof("%s is reachable at %s", p.name, p.addr))
	}
	p.warnIfPublic(p.name)
	for p.ctx.Err() == nil {
		r := p.route.Load()
		if p.f.isOpen() && !r.hasPins() {
			p.report(warningf("the overlay is open, so anyone who joins it can pose as %s; pin the replicas' peer IDs (see tapestry connect --help)", p.name))
		}
		d := p.f.dialers.acquire(r.ConnectSpec)
		p.watchReplicas(r, d.Dialer)
		<-r.ctx.Done()
		d.release()
	}
	if !p.configured {
		p.f.mu.Lock()
		p.f.updateOptions()
		p.f.mu.Unlock()
	}
	p.drain()
	p.f.mu.Lock()
	defer p.f.mu.Unlock()
	p.f.ports = without(p.f.ports, p)
	if !slices.ContainsFunc(p.f.ports, func(other *port) bool { return other.name == p.name }) {
		p.f.metrics.replicas.DeletePartialMatch(prometheus.Labels{"service": p.name})
	}
}

func (p *port) forward(ctx context.Context, local net.Conn) {
	socket.ResetOnClose(local, true) // The client already waits for data during the dial.
	d := p.f.dialers.acquire(p.route.Load().ConnectSpec)
	defer d.release()
	remote, err := d.DialContext(ctx, "tcp", p.name)
	if err != nil {
		p.fail(err)
		local.Close()
		return
	}
	p.tunnels.forward(ctx, local, remote)
}

// Pipe forwards one connection to a replica, and returns when it has ended. It ignores spec.Listen,
// and takes the options that spec lacks from the other entries of the service. Once a replica has
// accepted, Pipe calls open for the local end, which must have a CloseWrite method. ctx bounds only
// the dial.
func (f *Forwarder) Pipe(ctx context.Context, spec ConnectSpec, open func() (net.Conn, error)) error {
	if err := spec.validateTarget(); err != nil {
		return badRequest(err)
	}
	if !f.running.Enter() {
		return tapestry.ErrDraining
	}
	defer f.running.Leave()
	ctx, cancel := job.WithCancelOf(ctx, f.running.Context())
	defer cancel()
	spec.Name = strings.ToLower(spec.Name)
	permits := func(replica service.Addr) bool { return f.resolve(spec).trusts(replica) }
	t := f.newTunnels(f.metrics.piped.label(spec.Name), "connect", permits)
	d := f.dialers.acquire(f.resolve(spec))
	defer d.release()
	remote, err := d.DialContext(ctx, "tcp", spec.Name)
	if err != nil {
		t.meter.countFailure(err)
		return err
	}
	d.keep()
	local, err := open()
	if err != nil {
		socket.Reset(remote)
		return err
	}
	ended := make(chan struct{})
	t.start(func(ctx context.Context) {
		defer close(ended)
		t.forward(ctx, local, remote)
	})
	select {
	case <-ended:
	case <-f.running.Done():
	}
	drain, cancelDrain := f.drainContext()
	defer cancelDrain()
	t.stop(drain)
	return nil
}

// watchReplicas reports the number of available replicas, and maintains the metric of all.
func (p *port) watchReplicas(r *route, d *service.Dialer) {
	ctx, name, gauge := r.ctx, r.Name, p.f.metrics.replicas
	gauge.WithLabelValues(name, string(service.Active)) // An alert needs the zero.
	var previous []service.Replica
	count := func(replicas []service.Replica, sign float64) {
		for _, r := range replicas {
			gauge.WithLabelValues(name, string(r.State)).Add(sign)
		}
	}
	defer func() { count(previous, -1) }()
	_ = p.f.node.WaitReady(ctx) // Until then, the lack of replicas is not worth a warning.
	reported := -1
	for replicas := range d.Watch(ctx, name) { // An error comes with no replicas.
		count(previous, -1)
		count(replicas, 1)
		previous = replicas
		available := 0
		for _, r := range replicas {
			if r.State != service.Connecting && r.State != service.Unreachable {
				available++
			}
		}
		if available != reported && !Connecting(replicas) {
			reported = available
			r.unserved.Store(available == 0)
			p.report(Event{Text: fmt.Sprintf("%s: replicas available: %d", name, available), Warning: available == 0, Lasting: available == 0})
		}
	}
}

// Connecting reports whether the state of some replica is not known yet.
func Connecting(replicas []service.Replica) bool {
	return slices.ContainsFunc(replicas, func(r service.Replica) bool { return r.State == service.Connecting })
}
