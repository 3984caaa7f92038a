package mirror

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/httpbody"
	"github.com/tapestry-dolr/tapestry/internal/base/httpcheck"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/socket"
	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/connect"
	"github.com/tapestry-dolr/tapestry/mirror/internal/files"
	"github.com/tapestry-dolr/tapestry/mirror/internal/gate"
	"github.com/tapestry-dolr/tapestry/mirror/internal/hub"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/registry"
)

// App is the application under which blobs are published.
const App tapestry.AppID = "mirror"

// Mirror is an http.Handler for the clients on this machine. See the package comment.
type Mirror struct {
	Claims
	cfg     Config
	hub     *url.URL
	gate    *gate.Gate
	cache   *cache.Cache
	models  *hub.Handler
	tunnels *connect.Server
	meter   *meter
	group   *job.Group
	pins    *pins

	unshared atomic.Bool // see Status.UnsharedURLs
}

var (
	_ http.Handler           = (*Mirror)(nil)
	_ tapestry.Handler       = (*Mirror)(nil)
	_ tapestry.StreamHandler = (*Mirror)(nil)
)

// New returns a mirror that offers its cache to peers. Close it before the node.
func New(cfg Config) (*Mirror, error) {
	if cfg.Node == nil || cfg.Host == nil || cfg.Folder == "" {
		return nil, fmt.Errorf("mirror: %w: want a Node, its Host and a Folder", tapestry.ErrOption)
	}
	cfg, hubURL, err := cfg.normalize()
	if err != nil {
		return nil, fmt.Errorf("mirror: %w: %w", tapestry.ErrOption, err)
	}
	m := &Mirror{cfg: cfg, hub: hubURL, meter: newMeter(), group: job.NewGroup()}
	m.gate, err = gate.Open(gate.Config{
		Cache: cache.Config{
			Node: cfg.Node, Host: cfg.Host, App: App, Dir: cfg.Folder, MaxBytes: cfg.MaxBytes, Zone: cfg.Zone,
			Shared: cfg.Shared, Meter: m.meter.forCache(), Limits: cfg.Limits,
		},
		Origin: cfg.origin(), Origins: cfg.Origins, Private: cfg.Private, TTL: cfg.Remember, Failed: m.meter.countFailure,
		OutageTrust: cfg.OutageTrust, Stale: m.meter.countStale, Hub: strings.ToLower(hubURL.Host),
	}, registry.Parts)
	if err != nil {
		return nil, fmt.Errorf("mirror: %w", err)
	}
	m.cache, m.models = m.gate.Cache, hub.New(m.gate, hubURL)
	m.tunnels = connect.NewServer(m.gate, m.group, cfg.Limits, m.meter.countFailure)
	if err := m.meter.register(cfg.Metrics, m.cache, m.tunnels); err != nil {
		return nil, errors.Join(fmt.Errorf("mirror: %w", err), m.Close())
	}
	m.pins = &pins{gate: m.gate, cache: m.gate.Cache, path: filepath.Join(cfg.Folder, pinsFile)}
	if cfg.Offline { // the cache may have the only copies
		m.cache.Retain()
	} else {
		m.cache.DropDuplicates()
	}
	if cfg.MinFree != (Floor{}) {
		m.cache.KeepFree(m.space)
	}
	cfg.Node.Handle(App, m)
	m.servePreheats()
	if cfg.Offline {
		m.group.Go(func() { registry.ImportTags(m.group.Context(), m.gate, cfg.Shared, cfg.Folder) })
	}
	return m, nil
}

// Close ends all tunnels, and stops all downloads. These resume when they are requested after the
// next start.
func (m *Mirror) Close() error {
	m.group.Stop()
	return m.gate.Close()
}

// Stream serves the requests of a peer.
func (m *Mirror) Stream(ctx context.Context, g tapestry.GUID, s network.Stream) {
	m.cache.Stream(ctx, g, s)
}

// ServeHTTP serves a client.
func (m *Mirror) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if status, err := checkLimits(r); err != nil {
		http.Error(w, "tapestry mirror: "+err.Error(), status)
		return
	}
	if r.Method == http.MethodConnect {
		m.tunnels.ServeHTTP(w, r)
		return
	}
	if origin.HasLooped(r) {
		http.Error(w, "tapestry mirror: "+origin.ErrLoop.Error(), http.StatusLoopDetected)
		return
	}
	proxied := files.IsProxied(r) && (m.gate.ListsURL(r.URL) || !m.isAddressed(r))
	if !proxied && !m.acceptsHost(r) {
		http.Error(w, fmt.Sprintf("tapestry mirror: unknown host name %.300q; its operator can add it with --mirror-hosts", r.Host), http.StatusForbidden)
		return
	}
	if !r.ProtoAtLeast(1, 1) {
		defer resetOnPanic(w)
	}
	// Content from all origins shares one web origin here, so browsers must not run any of it.
	w.Header().Set("Content-Security-Policy", "sandbox; default-src 'none'")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	switch handler := m.handlerFor(r.URL.Path); {
	case proxied, files.IsURL(r.URL.Path):
		if !m.cfg.Private && !m.unshared.Swap(true) {
			logger.Warn("the overlay is open, so this host caches files by URL for itself alone; make the overlay private to share them")
		}
		httpbody.Forward(w, r, files.URLHandler{Gate: m.gate, Proxy: proxied}.ServeHTTP)
	case handler != nil:
		handler.ServeHTTP(w, r)
	default:
		http.NotFound(w, r)
	}
}

// resetOnPanic resets the connection of an aborted response. net/http would close it, which in
// HTTP/1.0 is the regular end of a body without a length.
func resetOnPanic(w http.ResponseWriter) {
	p := recover()
	if p == nil {
		return
	}
	if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
		if secure, ok := conn.(*tls.Conn); ok {
			conn = secure.NetConn()
		}
		socket.Reset(conn)
	}
	panic(p)
}

// isAddressed reports whether the absolute URI of r names the mirror, as it does if a client with a
// proxy is also configured for the mirror. Other servers have paths such as /v2/ too.
func (m *Mirror) isAddressed(r *http.Request) bool {
	addr := r.Context().Value(http.LocalAddrContextKey)
	local, isTCP := addr.(*net.TCPAddr)
	switch {
	case addr == nil: // The request is not from the network, so a program has passed it to the mirror.
		return files.IsURL(r.URL.Path) || m.handlerFor(r.URL.Path) != nil
	case !m.acceptsHost(r):
		return false
	case files.IsURL(r.URL.Path) && r.URL.Port() != "": // The path names its origin, and a NAT may have changed the port.
		return true
	case !isTCP || cmp.Or(r.URL.Port(), "80") != strconv.Itoa(local.Port):
		return false
	case slices.Contains(m.cfg.Hosts, r.URL.Hostname()):
		return true
	}
	addrs, _ := net.DefaultResolver.LookupIP(r.Context(), "ip", r.URL.Hostname()) // An unknown name is another's.
	return slices.ContainsFunc(addrs, local.IP.Equal)
}

// handlerFor returns the handler of the API that has a path, or nil.
func (m *Mirror) handlerFor(path string) http.Handler {
	switch {
	case strings.HasPrefix(path, "/v2/"):
		return registry.Handler{Gate: m.gate}
	case strings.HasPrefix(path, hub.Prefix+"/"):
		return m.models
	case strings.HasPrefix(path, files.Prefix):
		return files.Handler{Gate: m.gate}
	}
	return nil
}

// acceptsHost reports whether the Host header of r is safe from DNS rebinding.
func (m *Mirror) acceptsHost(r *http.Request) bool {
	if r.Context().Value(http.LocalAddrContextKey) == nil {
		return true // the request is not from the network
	}
	return httpcheck.Hosts(m.cfg.Hosts).Accepts(r.Host)
}
