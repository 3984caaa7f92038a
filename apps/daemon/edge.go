package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/apps/live"
	"github.com/tapestry-dolr/tapestry/delegated"
	"github.com/tapestry-dolr/tapestry/internal/base/httpcheck"
	"github.com/tapestry-dolr/tapestry/internal/base/sameorigin"
	"github.com/tapestry-dolr/tapestry/metrics"
)

// drainTimeout is how long a leaving daemon waits for in-flight HTTP requests.
const drainTimeout = 2 * time.Second

const (
	maxAdminBody    = 1 << 20  // bytes; only pprof sends a body, with the addresses to symbolize
	maxMirrorHeader = 64 << 10 // bytes, which allow for large tokens and lists of ranges
)

// edge holds the daemon's HTTP servers. Clients, monitoring and operators get separate listeners,
// so that clients cannot exhaust the connections that health probes need.
type edge struct {
	registry              *prometheus.Registry
	public, health, admin httpServer
	mirror                httpServer
	pulls                 pullTracker
	leaving               atomic.Bool
}

// httpServer is an HTTP server with its listener. Both are nil if the server is disabled.
type httpServer struct {
	listener net.Listener
	server   *http.Server
}

// metrics returns the daemon's Prometheus registry, creating it on first use.
func (e *edge) metrics() *prometheus.Registry {
	if e.registry == nil {
		e.registry = prometheus.NewRegistry()
		e.registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	}
	return e.registry
}

func (d *Daemon) openEdge() error {
	if err := d.edge.metrics().Register(metrics.Of(d.node)); err != nil {
		return fmt.Errorf("metrics: %w", err)
	}
	handler, err := d.delegated()
	if err != nil {
		return err
	}
	handler = d.edge.withShutdown(d.guard.withBareToken(handler))
	clients := delegated.Limits{Connections: d.cfg.HTTPConnections, PerClient: d.cfg.HTTPClientConnections}
	switch clients.PerClient {
	case 0:
		clients.PerClient = -1
	case clients.Connections / 4: // the default, which is not strict
		clients.PerClient = 0
	}
	if err := d.edge.public.open(d.cfg.HTTP, clients, d.traces.wrap(handler), d.log); err != nil {
		return fmt.Errorf("http: %w", err)
	}
	monitoring := httpcheck.Hosts(d.cfg.HTTPHosts).Guard(d.monitoringHandler(handler), func() bool { return len(d.guard.access.By) > 0 })
	if err := d.edge.health.open(d.cfg.Health, delegated.Limits{PerClient: -1}, monitoring, d.log); err != nil {
		return fmt.Errorf("health: %w", err)
	}
	if d.edge.health.server != nil {
		// Disable keep-alive, so that idle connections cannot block the next probe.
		d.edge.health.server.SetKeepAlivesEnabled(false)
	}
	if err := d.edge.admin.open(d.cfg.Admin, delegated.Limits{}, adminHandler(monitoring, live.Handler(liveOverlay{d, new(serviceList)})), d.log); err != nil {
		return fmt.Errorf("admin: %w", err)
	}
	return nil
}

// withShutdown wraps h for graceful shutdown. Once the daemon is leaving, /readyz fails and every
// connection is closed after its response, so that a load balancer can move the client elsewhere.
func (e *edge) withShutdown(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !e.leaving.Load() {
			h.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Connection", "close")
		if r.URL.Path != "/readyz" {
			h.ServeHTTP(w, r)
			return
		}
		writeReadiness(w, delegated.Readiness{State: "leaving", Reasons: []string{"the daemon is shutting down"}}, nil)
	})
}

// delegated returns the handler of the public HTTP API.
func (d *Daemon) delegated() (http.Handler, error) {
	cfg, err := d.cfg.HTTPAPI()
	if err != nil {
		return nil, err
	}
	cfg.CurrentToken, cfg.Registry = d.guard.token, d.edge.metrics()
	cfg.Except, cfg.Names = []tapestry.AppID{content.App}, content.ParseObject
	cfg.Private = len(d.guard.access.By) > 0
	return delegated.New(d.node, cfg)
}

// monitoringHandler serves health probes and metrics. Its endpoints expose no secrets and are too
// cheap to slow the daemon down.
func (d *Daemon) monitoringHandler(public http.Handler) *http.ServeMux {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", oneAtATime(promhttp.HandlerFor(d.edge.metrics(), promhttp.HandlerOpts{Registry: d.edge.metrics()})))
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	mux.Handle("GET /healthz", public)
	mux.Handle("GET /readyz", d.edge.withShutdown(http.HandlerFunc(d.serveReadiness)))
	return mux
}

// adminHandler adds pprof and the live page to h. These must be reachable only by the operator.
func adminHandler(h, page http.Handler) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/", h)
	mux.Handle("/live/", page)
	mux.Handle("GET /{$}", http.RedirectHandler("/live/", http.StatusFound))
	mux.Handle("/debug/pprof/", sameorigin.Only(pprofHandler()))
	return http.MaxBytesHandler(mux, maxAdminBody)
}

// pprofHandler serves profiles. It omits the daemon's arguments, which may hold secrets.
func pprofHandler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("/debug/pprof/", pprof.Index)
	mux.HandleFunc("/debug/pprof/cmdline", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		fmt.Fprint(w, os.Args[0])
	})
	mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
	mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	return mux
}

// open serves h at addr. It does nothing if addr is empty.
func (l *httpServer) open(addr string, limits delegated.Limits, h http.Handler, log *slog.Logger) (err error) {
	if addr == "" {
		return nil
	}
	if l.listener, err = limits.Listen(addr); err != nil {
		return err
	}
	l.serve(delegated.NewServer(h), log)
	return nil
}

// serve runs s on the listener in the background.
func (l *httpServer) serve(s *http.Server, log *slog.Logger) {
	l.server = s
	go func() {
		if err := s.Serve(l.listener); !errors.Is(err, http.ErrServerClosed) {
			log.Error("http", "address", l.listener.Addr(), "error", err)
		}
	}()
}

func (l *httpServer) url() string {
	if l.listener == nil {
		return ""
	}
	return "http://" + l.listener.Addr().String()
}

// linger marks the daemon as not ready and keeps serving for delay, because load balancers send new
// clients until they notice. Meanwhile, the mirror's clients get pullTimeout to finish.
func (e *edge) linger(delay, pullTimeout time.Duration) {
	e.leaving.Store(true)
	began := time.Now()
	e.pulls.drain(pullTimeout)
	if e.public.server != nil {
		time.Sleep(delay - time.Since(began))
	}
}

// drain stops accepting requests and waits up to drainTimeout for those in flight.
func drain(ctx context.Context, servers ...httpServer) {
	ctx, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()
	var draining sync.WaitGroup
	for _, l := range servers {
		if l.server != nil {
			draining.Go(func() { _ = l.server.Shutdown(ctx) }) // on timeout, close aborts the remaining requests
		}
	}
	draining.Wait()
}

func (e *edge) close() (err error) {
	for _, l := range []httpServer{e.public, e.health, e.admin, e.mirror} {
		if l.server != nil {
			err = errors.Join(err, l.server.Close())
		}
	}
	return err
}

// HTTP returns the URL of the public HTTP API, or "" if it is disabled.
func (d *Daemon) HTTP() string { return d.edge.public.url() }

// Health returns the URL of the health and metrics endpoints, or "" if they are disabled.
func (d *Daemon) Health() string { return d.edge.health.url() }

// Admin returns the URL of the loopback-only metrics, health and pprof endpoints, or "" if they are
// disabled.
func (d *Daemon) Admin() string { return d.edge.admin.url() }
