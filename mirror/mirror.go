package mirror

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/mirror/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
)

// App is the application under which files are published.
const App tapestry.AppID = "mirror"

const (
	// DefaultMaxBytes is Config.MaxBytes if that is 0.
	DefaultMaxBytes = 20 << 30
	// DefaultHub is Config.Hub if that is empty.
	DefaultHub = "https://huggingface.co"
	// DefaultRemember is Config.Remember if that is 0.
	DefaultRemember = 24 * time.Hour
)

const (
	maxLent   = 100_000
	maxSilent = 10_000
)

// Config configures a Mirror.
type Config struct {
	// Node is this machine's node, and Host the host that it is on. Both are required.
	Node *tapestry.Node
	Host host.Host
	// Folder is where copies are kept. It is required.
	Folder string
	// Zone is that of the node (tapestry.WithZone). Machines in it are asked first.
	Zone string
	// MaxBytes is how much Folder may hold. What was used least goes first.
	MaxBytes int64
	// Origins lists the registries and hubs that may be asked, such as "docker.io" or
	// "*.example.org". If it is empty, all may be asked.
	Origins []string
	// Hub is the origin of models.
	Hub string
	// Shared lists folders of other programs whose files are offered, too. They are only read.
	// Their files have the SHA-256 of their bytes as names, as in containerd's content store.
	// The cache directory of the Hugging Face client, with its models--* directories, also works.
	Shared []string
	// Private says that the overlay has only members that somebody has admitted. They are believed
	// which image a tag names, while an origin does not answer and this machine has never asked.
	Private bool
	// Remember is for how long the answers of an origin count while it does not answer.
	Remember time.Duration
	// Transport is used to ask origins. Nil: the usual one.
	Transport http.RoundTripper
	// Metrics are registered here. Nil: nowhere.
	Metrics prometheus.Registerer
}

// Mirror is an http.Handler for the clients on this machine. See the package comment.
type Mirror struct {
	Claims
	cfg      Config
	cache    *cache.Cache
	origins  *origins
	admitted *admitted
	answers  *answers
	hub      *url.URL
	lends    memory[blobs.Digest] // questions whose answers are offered
	meter    meter
	silent   memory[string] // origins that have not answered lately
}

var (
	_ http.Handler           = (*Mirror)(nil)
	_ tapestry.Handler       = (*Mirror)(nil)
	_ tapestry.StreamHandler = (*Mirror)(nil)
)

// New returns a mirror that offers what is in its folder to other machines. Close it before the
// node.
func New(cfg Config) (*Mirror, error) {
	if cfg.Node == nil || cfg.Host == nil || cfg.Folder == "" {
		return nil, errors.New("mirror: want a Node, its Host and a Folder")
	}
	if cfg.MaxBytes == 0 {
		cfg.MaxBytes = DefaultMaxBytes
	}
	if cfg.Hub == "" {
		cfg.Hub = DefaultHub
	}
	if cfg.Remember == 0 {
		cfg.Remember = DefaultRemember
	}
	m := &Mirror{
		cfg: cfg, origins: newOrigins(cfg.Transport), admitted: newAdmitted(cfg.Remember),
		lends: newMemory[blobs.Digest](maxLent, newEnough), silent: newMemory[string](maxSilent, silentTime),
		meter: newMeter(),
	}
	var err error
	if m.hub, err = url.Parse(cfg.Hub); err != nil || m.hub.Host == "" {
		return nil, fmt.Errorf("mirror: hub %q: want an address such as %s", cfg.Hub, DefaultHub)
	}
	if m.answers, err = openAnswers(cfg.Folder, cfg.Remember, maxAnswers); err != nil {
		return nil, fmt.Errorf("mirror: %w", err)
	}
	m.cache, err = cache.Open(cache.Config{
		Node: cfg.Node, Host: cfg.Host, App: App, Dir: cfg.Folder, MaxBytes: cfg.MaxBytes, Zone: cfg.Zone,
		Shared: cfg.Shared, Meter: m.meter.forCache(), Records: m.record, Announced: m.answers.lentDigests,
	})
	if err != nil {
		return nil, fmt.Errorf("mirror: %w", err)
	}
	if err := m.meter.register(cfg.Metrics, m.cache); err != nil {
		return nil, errors.Join(fmt.Errorf("mirror: %w", err), m.Close())
	}
	cfg.Node.Handle(App, m)
	return m, nil
}

// Close ends all downloads. They go on when the mirror is started again.
func (m *Mirror) Close() error { return m.cache.Close() }

// Stream serves the requests of a peer.
func (m *Mirror) Stream(ctx context.Context, g tapestry.GUID, s network.Stream) {
	m.cache.Stream(ctx, g, s)
}

func (m *Mirror) has(ctx context.Context, d blobs.Digest) bool {
	_, ok := m.cache.Stat(ctx, d)
	return ok
}

// ServeHTTP answers a client on this machine.
func (m *Mirror) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	images, models := strings.HasPrefix(r.URL.Path, "/v2/"), strings.HasPrefix(r.URL.Path, modelsPath+"/")
	files := strings.HasPrefix(r.URL.Path, filesPath)
	asks := r.Method == http.MethodGet || r.Method == http.MethodHead ||
		r.Method == http.MethodPost && models && strings.Contains(r.URL.Path, "/paths-info/")
	switch {
	case !images && !models && !files:
		http.NotFound(w, r)
	case !asks:
		w.Header().Set("Allow", "GET, HEAD")
		http.Error(w, "a mirror is for pulling", http.StatusMethodNotAllowed)
	case images:
		m.serveRegistry(w, r)
	case files:
		m.serveFile(w, r)
	default:
		m.serveModels(w, r)
	}
}
