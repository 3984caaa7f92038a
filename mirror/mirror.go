package mirror

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multihash"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/mirror/blobs"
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
	// wrongLife is for how long a machine is not asked after it may have sent wrong bytes.
	wrongLife = time.Hour
	maxWrong  = 10_000
	maxZones  = 10_000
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
	cfg       Config
	node      *tapestry.Node
	store     *blobs.Store
	origins   *origins
	admitted  *admitted
	answers   *answers
	hub       *url.URL
	feeding   feeding
	shared    shared
	zones     *lru.Cache[peer.ID, string] // those of other machines
	wrong     memory[peer.ID]             // machines that may have sent wrong bytes
	verifier  verifier
	shardSets *lru.Cache[shardKey, *shardSet]
	ranges    rangeTracker
	lends     memory[blobs.Digest] // questions whose answers are offered
	meter     meter

	gathering atomic.Int32   // files that come from other machines now
	arriving  sync.Map       // the origin of each file that arrives, by its digest
	silent    memory[string] // origins that have not answered lately

	group *job.Group      // the goroutines that Close waits for
	ctx   context.Context // the context of group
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
		wrong: newMemory[peer.ID](maxWrong, wrongLife), zones: newCache[peer.ID, string](maxZones),
		verifier: verifier{
			latest: newCache[blobs.Digest, *verification](maxVerifications),
			slots:  make(chan struct{}, maxHashing),
		},
		lends:     newMemory[blobs.Digest](maxLent, newEnough),
		ranges:    rangeTracker{files: newCache[blobs.Digest, rangeUsage](maxRangedFiles)},
		shardSets: newCache[shardKey, *shardSet](maxShardSets),
		silent:    newMemory[string](maxSilent, silentTime),
		cfg:       cfg, node: cfg.Node, origins: newOrigins(cfg.Transport), admitted: newAdmitted(cfg.Remember), shared: shared{folders: cfg.Shared},
	}
	m.group = job.NewGroup()
	m.ctx = m.group.Context()
	var err error
	if m.hub, err = url.Parse(cfg.Hub); err != nil || m.hub.Host == "" {
		return nil, fmt.Errorf("mirror: hub %q: want an address such as %s", cfg.Hub, DefaultHub)
	}
	if m.store, err = blobs.Open(cfg.Folder, cfg.MaxBytes, m.withdraw); err != nil {
		return nil, fmt.Errorf("mirror: %w", err)
	}
	if m.answers, err = openAnswers(cfg.Folder, cfg.Remember, maxAnswers); err != nil {
		return nil, fmt.Errorf("mirror: %w", err)
	}
	if m.meter, err = newMeter(cfg.Metrics, m.store); err != nil {
		return nil, fmt.Errorf("mirror: %w", err)
	}
	m.node.Handle(App, m)
	m.group.Go(func() {
		m.offerAll()
		m.share()
	})
	return m, nil
}

// Close ends all downloads. They go on when the mirror is started again.
func (m *Mirror) Close() error {
	m.group.Stop()
	return nil
}

// guid returns the GUID of a file. It is made from its multihash, so that programs that know the
// file by its CID find it, too.
func guid(d blobs.Digest) tapestry.GUID {
	sum, err := multihash.Encode(d[:], multihash.SHA2_256)
	if err != nil {
		panic(err) // the length is right
	}
	return tapestry.GUIDFromMultihash(sum)
}

// offerAll publishes what is in the folder, and withdraws what is not there any more.
func (m *Mirror) offerAll() {
	if m.node.WaitReady(m.ctx) != nil {
		return
	}
	_, _, err := m.shared.look()
	here := map[tapestry.GUID]bool{}
	var all, gone []tapestry.GUID
	for _, d := range append(m.digests(), m.answers.lentDigests()...) {
		all = append(all, guid(d))
		here[guid(d)] = true
	}
	for g, app := range m.node.Published() {
		if app == App && !here[g] {
			gone = append(gone, g)
		}
	}
	_, withdrawn := m.node.UnpublishObjects(m.ctx, App, slices.Values(gone))
	_, offered := m.node.PublishObjects(m.ctx, App, slices.Values(all))
	if err = errors.Join(err, withdrawn, offered); err != nil && m.ctx.Err() == nil {
		logger.Warnw("not all files are offered to other machines", "error", err)
	}
}

// offer publishes a file that is here, or arrives.
func (m *Mirror) offer(d blobs.Digest) {
	if err := m.node.PublishObject(m.ctx, guid(d), App); err != nil && m.ctx.Err() == nil {
		logger.Warnw("a file is not offered to other machines", "sha256", d, "error", err)
	}
}

// withdrawTime is how long files are kept at most to tell others that they go.
const withdrawTime = 2 * time.Second

// withdraw tells others that files are gone, but for those that are here nevertheless, or come
// again.
func (m *Mirror) withdraw(gone []blobs.Digest) {
	gone = slices.DeleteFunc(slices.Clone(gone), func(d blobs.Digest) bool { return m.has(d) || m.store.Arrives(d) })
	ctx, cancel := context.WithTimeout(m.ctx, withdrawTime)
	defer cancel()
	if _, err := m.node.UnpublishObjects(ctx, App, guids(gone)); err != nil && m.ctx.Err() == nil {
		logger.Infow("others may ask for files that are gone", "files", len(gone), "error", err)
	}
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
