package tunnel

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"golang.org/x/time/rate"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/balancing"
	"github.com/tapestry-dolr/tapestry/locate/replicas"
	"github.com/tapestry-dolr/tapestry/service"
)

// A backendConfig is a valid ExposeSpec with its defaults and files. It is immutable.
type backendConfig struct {
	ExposeSpec
	callers map[tapestry.ID]bool // nil allows every member
	roots   *x509.CertPool       // nil selects the system's
}

func newBackendConfig(spec ExposeSpec) (*backendConfig, error) {
	if err := spec.Validate(); err != nil {
		return nil, err
	}
	spec.Name = strings.ToLower(spec.Name)
	spec.CheckInterval = cmp.Or(spec.CheckInterval, defaultCheckInterval)
	if spec.Check == checkPassive && !parseAddrPort(spec.Backend).Addr().IsValid() {
		// Slow DNS must not fail the probe of a backend that callers can reach.
		spec.CheckTimeout = cmp.Or(spec.CheckTimeout, balancing.BackendTimeout)
	}
	spec.CheckTimeout = cmp.Or(spec.CheckTimeout, defaultCheckTimeout)
	callers, err := spec.allowed()
	cfg := &backendConfig{ExposeSpec: spec, callers: callers}
	if err != nil || spec.CheckCA == "" {
		return cfg, err
	}
	pem, err := input.ReadPEM(spec.CheckCA)
	if err != nil {
		return nil, fmt.Errorf("check-ca: the daemon cannot read the file: %w", err)
	}
	cfg.roots = x509.NewCertPool()
	if !cfg.roots.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("check-ca: %s has no certificate in PEM format", spec.CheckCA)
	}
	return cfg, nil
}

// A backend is one TCP server of an exposed service.
type backend struct {
	f             *Forwarder
	name, address string
	exposure      *exposure
	config        atomic.Pointer[backendConfig]
	tunnels       *tunnels
	ctx           context.Context // canceled when the backend starts to drain
	cancel        context.CancelFunc
	done          chan struct{}
	checked       chan struct{} // closed after the first check
	checkNow      job.Signal
	changed       job.Signal   // there may be something to report
	denied        chan peer.ID // a caller to report

	// Forwarder.mu guards these.
	replicas.State
	lastSlow   time.Time                  // when a dial was last abandoned as slow
	affine     map[peer.ID]map[*call]bool // open calls with affinity and a response
	configured bool                       // started by Configure
	health     backendState
	err        error          // why the backend is down
	socket     netip.AddrPort // the address to look for in the socket table, if any
	listening  bool           // the socket table had a listener at the last reading
}

// startBackend requires f.mu, and that f has not stopped.
func (f *Forwarder) startBackend(ctx context.Context, cfg *backendConfig, report func(Event)) *backend {
	b := &backend{
		f: f, name: cfg.Name, address: cfg.Backend, health: unchecked, done: make(chan struct{}), checked: make(chan struct{}),
		checkNow: job.NewSignal(), changed: job.NewSignal(), denied: make(chan peer.ID, 1), affine: map[peer.ID]map[*call]bool{},
	}
	b.config.Store(cfg)
	b.tunnels = f.newTunnels(b.name, "expose", b.allows)
	b.ctx, b.cancel = job.WithCancelOf(ctx, f.running.Context())
	f.backends = append(f.backends, b)
	f.attach(b)
	f.running.Go(func() { b.run(report) })
	return b
}

// reconfigure changes the options. Forwarder.recheck applies them to open connections.
func (b *backend) reconfigure(cfg *backendConfig) {
	old := b.config.Swap(cfg)
	if old.ExposeSpec == cfg.ExposeSpec {
		return
	}
	b.checkNow.Notify()
	b.exposure.changed.Notify()
}

func (b *backend) allows(caller service.Addr) bool {
	callers := b.config.Load().callers
	return callers == nil || callers[tapestry.NodeIDFromPeer(caller.Peer)]
}

func (b *backend) run(report func(Event)) {
	defer close(b.done)
	defer b.cancel()
	var monitoring sync.WaitGroup
	defer monitoring.Wait()
	monitoring.Go(b.monitor)
	b.reportChanges(report)

	ctx, cancel := b.f.drainContext()
	defer cancel()
	if b.f.detach(b) {
		<-b.exposure.done
	}
	b.tunnels.stop(ctx)
	b.f.mu.Lock()
	defer b.f.mu.Unlock()
	b.f.backends = without(b.f.backends, b)
}

// reportChanges reports the backend's events until it starts to drain.
func (b *backend) reportChanges(report func(Event)) {
	if b.f.node.State() < tapestry.StateActive {
		report(infof("%s is waiting for the daemon to join", b.name))
	}
	var announced *backendConfig
	var last Event
	denials := rate.Sometimes{Interval: failureReportInterval}
	for b.ctx.Err() == nil {
		if cfg := b.config.Load(); announced == nil || cfg.ProxyProtocol != announced.ProxyProtocol || cfg.Allow != announced.Allow {
			announced = cfg
			b.announce(cfg, report)
		}
		if status, known := b.status(); known && (last.Text == "" || status.Warning != last.Warning) {
			last = status
			report(status)
		}
		select {
		case caller := <-b.denied:
			denials.Do(func() { report(warningf("%s: denied a connection from %s, which allow does not list", b.name, caller)) })
		case <-b.changed:
		case <-b.ctx.Done():
		}
	}
}

// announce says who can connect, and as whom.
func (b *backend) announce(cfg *backendConfig, report func(Event)) {
	who := "every member of the overlay can connect (see tapestry expose --allow)"
	if cfg.Allow == EmptyList {
		who = "allow is an empty list, so no host can connect"
	} else if cfg.callers != nil {
		who = "only " + strings.ReplaceAll(cfg.Allow, ",", ", ") + " can connect"
	}
	as := "callers appear to come from this host, and get any trust that it has"
	if cfg.ProxyProtocol {
		as = "callers appear with their own address and peer ID, by the PROXY protocol"
	}
	report(infof("%s: %s; to %s, %s", b.name, who, b.address, as))
	if b.f.isOpen() && cfg.callers == nil {
		report(warningf("the overlay is open, so anyone who joins it can connect to %s; for a private one, start the daemon with --private", b.address))
	}
}

// status describes whether the backend gets connections.
func (b *backend) status() (status Event, known bool) {
	b.f.mu.Lock()
	defer b.f.mu.Unlock()
	if c, ok := b.condition(); ok {
		return Event{Text: c.Text, Warning: true, Lasting: true}, true
	}
	return infof("%s is published, and served by %s", b.name, b.address), b.health == up && b.exposure.published
}
