package delegated

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/klauspost/compress/gzhttp"
	"github.com/libp2p/go-libp2p/core/routing"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/httpbody"
	"github.com/tapestry-dolr/tapestry/internal/base/httpcheck"
	"github.com/tapestry-dolr/tapestry/internal/feature/stores"
)

// Config defaults and fixed limits.
const (
	DefaultRate     = 100     // requests per second per client
	DefaultRequests = 512     // concurrent requests
	MaxRecords      = 100     // records in a JSON response
	MaxStreamed     = 1000    // records in an NDJSON response
	MaxObjects      = 20_000  // objects in one request
	maxBody         = 4 << 20 // size of a request body, in bytes
	maxHeader       = 16 << 10
	maxConns        = 1024

	routingTimeout = 25 * time.Second // limits a lookup, including the streaming of its results
	publishTimeout = 5 * time.Minute  // limits publishing or withdrawing the objects of a request
	headerTimeout  = 5 * time.Second
	writeTimeout   = time.Minute
	idleTimeout    = 2 * time.Minute
)

// Config configures a service. The zero value serves lookups and rejects publish requests. In a
// private overlay, it refuses the web pages of other hosts
// (docs/operations/access.md#web-pages-and-host-names).
type Config struct {
	// Token is the bearer token that clients must send in the Authorization header to publish or
	// withdraw objects. If it is empty, all such requests are rejected.
	Token string
	// CurrentToken returns the bearer token, and allows it to be rotated at run time. It is called for
	// each request that may need it. If nil, Token is used.
	CurrentToken func() string
	// Except lists applications whose objects cannot be published or withdrawn over HTTP.
	Except []tapestry.AppID
	// Rate is the maximum number of requests per second per client (an IPv4 address or an IPv6 /64).
	// Bursts of four times that number are allowed. Zero means DefaultRate, no limit on loopback,
	// and that a request for a redirect waits for its turn. An announcement waits at any rate.
	// A negative value disables the limit; use that behind a proxy that does its own rate limiting.
	// Requests with the token are not limited.
	Rate float64
	// Requests is the maximum number of concurrent requests from all anonymous clients. Clients with
	// the token may make as many again. Zero means DefaultRequests.
	Requests int
	// Names converts an object name in a URL to a GUID. If nil, tapestry.ParseGUID is used for all
	// applications. A name that begins with "./" is a path (docs/guides/stores.md), and is not
	// passed to it.
	Names func(app tapestry.AppID, name string) (tapestry.GUID, error)
	// Registry receives the metrics of Delegated Routing V1, and of the requests that Rate and
	// Requests refuse. If nil, no metrics are exported.
	Registry prometheus.Registerer
	// Origins has, by application, the base URL to which the client of a path is redirected if no
	// store has that path.
	Origins map[tapestry.AppID]string
	// Hosts lists the web pages that may use the service of a private overlay, and the public DNS
	// names of the service, by host name or by a pattern such as *.example.org.
	Hosts []string
	// Private declares the overlay private although the node's Status does not, as with a swarm key.
	Private bool
}

// New returns a handler that serves n.
func New(n *tapestry.Node, cfg Config) (http.Handler, error) {
	if cfg.Requests < 0 {
		return nil, fmt.Errorf("%w: delegated: Requests is %d, want 0 or more", tapestry.ErrOption, cfg.Requests)
	}
	cfg.Requests = cmp.Or(cfg.Requests, DefaultRequests)
	hosts := httpcheck.Hosts(slices.Clone(cfg.Hosts))
	if err := hosts.Check(); err != nil {
		return nil, fmt.Errorf("%w: delegated: Hosts: %w", tapestry.ErrOption, err)
	}
	cfg.Origins = maps.Clone(cfg.Origins)
	for app, origin := range cfg.Origins { // unordered: any error will do
		if err := stores.CheckOrigin(string(app), origin); err != nil {
			return nil, fmt.Errorf("%w: delegated: Origins[%q]: %w", tapestry.ErrOption, app, err)
		}
	}
	if cfg.CurrentToken == nil {
		cfg.CurrentToken = func() string { return cfg.Token }
	}
	if cfg.Names == nil {
		cfg.Names = func(_ tapestry.AppID, name string) (tapestry.GUID, error) { return tapestry.ParseGUID(name) }
	}
	if cfg.Registry == nil {
		cfg.Registry = prometheus.NewRegistry()
	}
	compress, err := newCompressor()
	if err != nil {
		return nil, fmt.Errorf("delegated: compression: %w", err)
	}
	metered, err := newMeter(cfg.Registry)
	if err != nil {
		return nil, fmt.Errorf("delegated: metrics: %w", err)
	}
	mux := http.NewServeMux()
	v1 := routingV1(n, metered)
	mux.Handle("/routing/v1/", withOverflow(compress(v1), maxCompressors, v1))
	o := &objects{n, cfg}
	mux.HandleFunc("GET /tapestry/v1/objects/{object}", o.locate)
	mux.Handle("GET /tapestry/v1/objects/{object}/watch", newWatches(o))
	mux.Handle("POST /tapestry/v1/objects/locate", newBatches(o))
	mux.HandleFunc(nearestPattern, o.redirect)
	mux.Handle(pathsPattern, o.servePath(o.nearestStore))
	o.handleStores(mux)
	mux.HandleFunc("POST /tapestry/v1/objects", o.write(o.publish))
	mux.HandleFunc("POST /tapestry/v1/objects/withdraw", o.write(o.withdraw))
	mux.HandleFunc("GET /tapestry/v1/node", describeNode(n))
	guarded := guard(mux, o.whenBusy(), cfg, metered, o.hasToken)
	// Health checks bypass the limits, so that they succeed while the service is overloaded.
	outer := http.NewServeMux()
	ready := &readiness{node: n}
	outer.Handle("/", hosts.Guard(guarded, func() bool { return cfg.Private || ready.isPrivate() }))
	outer.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	outer.Handle("GET /readyz", ready)
	return withOpaquePaths(withEscapedHashes(outer)), nil
}

// newCompressor returns middleware that compresses responses with zstd or gzip. The minimum size is
// one byte: a larger one would make streams buffer their first records.
func newCompressor() (func(http.Handler) http.HandlerFunc, error) {
	return gzhttp.NewWrapper(gzhttp.MinSize(1))
}

// NewServer returns a server for h with timeouts and a header size limit, as protection against
// slow or malicious clients. Use it with a listener from Listen, which can then close connections
// that are waiting for their clients in favor of new ones.
func NewServer(h http.Handler) *http.Server {
	return &http.Server{
		Handler: trackRequests(h), ConnContext: trackConn, ConnState: trackState, ReadHeaderTimeout: headerTimeout,
		ReadTimeout: httpbody.ReadTimeout, WriteTimeout: writeTimeout, IdleTimeout: idleTimeout, MaxHeaderBytes: maxHeader,
	}
}

// statusOf maps an error of the node to an HTTP status and a Retry-After delay. The delay is 0 if a
// retry is pointless or the right delay is unknown.
func statusOf(err error) (status int, retry time.Duration) {
	var busy *tapestry.BusyError
	var limit *tapestry.LimitError
	switch {
	case errors.As(err, &busy):
		return http.StatusServiceUnavailable, max(busy.RetryAfter, time.Second)
	case errors.As(err, &limit):
		return http.StatusServiceUnavailable, limit.RetryAfter // 0 if unknown
	case errors.As(err, new(*tapestry.SilentError)): // the object is unavailable until its server returns
		return http.StatusServiceUnavailable, 0
	case errors.Is(err, tapestry.ErrUnknown), errors.Is(err, tapestry.ErrNotJoined), errors.Is(err, tapestry.ErrBusy),
		errors.Is(err, tapestry.ErrClosed), errors.Is(err, tapestry.ErrDraining):
		return http.StatusServiceUnavailable, time.Second
	case isTimeout(err):
		return http.StatusGatewayTimeout, 0
	case errors.Is(err, routing.ErrNotSupported):
		return http.StatusNotImplemented, 0
	case errors.Is(err, tapestry.ErrNotFound), errors.Is(err, tapestry.ErrNotNearby), errors.Is(err, stores.ErrNoStore):
		return http.StatusNotFound, 0
	case errors.Is(err, stores.ErrConflict):
		return http.StatusConflict, 0
	case errors.Is(err, stores.ErrFull):
		return http.StatusInsufficientStorage, 0
	case errors.Is(err, tapestry.ErrOption), errors.Is(err, tapestry.ErrInvalid):
		return http.StatusBadRequest, 0
	}
	return http.StatusInternalServerError, 0
}
