// Package gate decides what a client of the mirror may have, and where it comes from.
//
// The origin decides, as long as it responds. Its responses, the scopes in which it has a blob, and
// the clients that it admits to a scope are recorded, and apply while it does not.
//
// A copy of a private blob is used only for an origin that has proven to have the blob. The
// registry, hub and file fronts translate their protocols to a Query, for a small response, or to a
// Content, for something that has a digest.
//
// # Permissions
//
// There are three, which differ in what they cover:
//
//	consent    one request  the origin's success; the parts of a manifest inherit it (content.go)
//	grant      one blob     a consent that the ledger has recorded (package provenance)
//	admission  one scope    a consent that shows the client to be a reader (decision.go)
//
// A classification repeats a request anonymously, to learn whether its consent amounts to an
// admission (classify.go). A refusal suspends its client in the whole scope. During an outage,
// grants and admissions decide in place of the origin (outage.go). After a 429, only grants do,
// because origins also throttle a revoked password.
package gate

import (
	"context"
	"crypto/rand"
	"math"
	"net/http"
	"net/url"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	logging "github.com/ipfs/go-log/v2"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/provenance"
	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
	"github.com/tapestry-dolr/tapestry/mirror/internal/urlcache"
)

var logger = logging.Logger("tapestry/mirror")

// Config configures a Gate.
type Config struct {
	// Cache configures the cache. The gate sets its functions.
	Cache  cache.Config
	Origin origin.Config
	// Origins lists patterns of the hosts that may be contacted. If it is empty, all may, but only
	// for clients on the loopback interface.
	Origins []string
	// Hub is the host of the model hub, which the operator has chosen.
	Hub string
	// Private means that peers are trusted with private content and believed about origins.
	Private bool
	// TTL is how long responses and private grants apply during an outage.
	TTL time.Duration
	// Failed counts a request that failed because of its origin.
	Failed func(host, reason string)
	// Stale counts a stored response that a client gets in place of the origin's.
	Stale func(host string)
	// OutageTrust lists patterns of the hosts in whose outages any credential that they have not
	// refused may read.
	OutageTrust []string
}

// Gate is safe for concurrent use.
type Gate struct {
	Cache  *cache.Cache
	Origin *origin.Client
	Ledger *provenance.Ledger
	URLs   *urlcache.Cache

	cfg       Config
	responses *responses.Store
	pinned    *responses.Store // see pinned.go
	urls      *responses.Store // those of URLs
	group     *job.Group
	opened    chan struct{} // closed when Cache is set
	secret    string        // selects samples
	staleLog  origin.LimitedLog
	silence   origin.Silence

	listsByName func(*url.URL) bool // origin.Config.Named

	principals lru.Cache[principalKey, provenance.Principal]
	public     *lru.TTLMap[publicKey, time.Time] // when an anonymous request succeeded
	private    *lru.TTLMap[subject, time.Time]   // when an anonymous repetition was refused
	reopened   *lru.TTLMap[subject, time.Time]   // the latest admission, even if a refusal has followed
	paused     *lru.TTLMap[pauseKey, struct{}]   // a classification had no result
	confirmed  *lru.TTLMap[contentKey, bool]     // whether the scope was public at the time
	noHead     *lru.TTLMap[string, struct{}]
	stale      *lru.TTLMap[seriesKey, struct{}] // a query has just got a stored response
	announced  *lru.TTLMap[blobs.Digest, struct{}]
	locations  lru.Cache[blobs.Digest, blobs.Digest] // announced blobs by locationDigest
	extended   *lru.TTLMap[contentKey, Consent]      // the consent that a part inherits
	named      *lru.TTLMap[contentKey, time.Time]    // the time of such a consent, also after its use
	ranges     *lru.TTLMap[contentKey, Consent]      // the consent for a recent range request
	unsaved    lru.Cache[subject, time.Time]         // refusals that could not be stored
	saveFailed job.Signal                            // wakes retryRefusals

	deriving job.Mutex // limits the hashing of new passwords to one CPU
	deciding [256]sync.Mutex
	calls    counter[string]    // in flight, by host
	backlog  counter[string]    // the cost of unfinished classifications, by host
	serving  counter[clientKey] // requests for content in progress
	queries  flights[queryKey, Result]
	checks   flights[checkKey, Consent]

	mu          sync.Mutex
	classifying map[string]chan struct{} // by scope: closed when its last classification has ended
	confirming  map[contentKey]bool
}

const (
	maxResponseBytes = 256 << 20
	maxURLBytes      = 512 << 20
	maxEntries       = 10_000 // of each map in memory
	maxDigests       = 100_000
	maxLocations     = 100_000
	// hintTTL is how long a gate relies on what it has learned about an origin's behavior.
	hintTTL = 10 * time.Minute
)

// Open opens the cache and its metadata. If the cache is from a release that kept no provenance,
// Open calls parts with each stored manifest that is known to be public, to learn its parts.
func Open(cfg Config, parts func(manifest []byte) []blobs.Digest) (_ *Gate, err error) {
	g := &Gate{
		cfg: cfg, group: job.NewGroup(), opened: make(chan struct{}), secret: rand.Text(), staleLog: origin.NewLimitedLog(),
		principals:  lru.MustNew[principalKey, provenance.Principal](maxEntries),
		public:      lru.NewTTLMap[publicKey, time.Time](maxEntries, min(hintTTL, cfg.TTL/2)),
		private:     lru.NewTTLMap[subject, time.Time](maxEntries, hintTTL),
		reopened:    lru.NewTTLMap[subject, time.Time](maxEntries, hintTTL),
		paused:      lru.NewTTLMap[pauseKey, struct{}](maxEntries, classifyPause),
		confirmed:   lru.NewTTLMap[contentKey, bool](maxEntries, classifyPause),
		noHead:      lru.NewTTLMap[string, struct{}](maxEntries, hintTTL),
		stale:       lru.NewTTLMap[seriesKey, struct{}](maxEntries, origin.MinWait),
		silence:     origin.NewSilence(),
		announced:   lru.NewTTLMap[blobs.Digest, struct{}](maxDigests, time.Hour),
		extended:    lru.NewTTLMap[contentKey, Consent](maxDigests, partTTL),
		named:       lru.NewTTLMap[contentKey, time.Time](maxEntries, partTTL),
		ranges:      lru.NewTTLMap[contentKey, Consent](maxEntries, rangeTTL),
		unsaved:     lru.MustNew[subject, time.Time](maxEntries),
		saveFailed:  job.NewSignal(),
		deriving:    job.NewMutex(),
		classifying: map[string]chan struct{}{},
		confirming:  map[contentKey]bool{},
	}
	if cfg.Origin.Offline {
		cfg.TTL = math.MaxInt64
	}
	g.listsByName = named(append([]string{cfg.Hub}, cfg.Origins...))
	cfg.Origin.Named = g.listsByName
	if g.Origin, err = origin.New(cfg.Origin); err != nil {
		return nil, err
	}
	if g.responses, err = responses.Open(filepath.Join(cfg.Cache.Dir, "answers"), cfg.TTL, maxResponseBytes); err != nil {
		return nil, err
	}
	if g.pinned, err = responses.Open(filepath.Join(cfg.Cache.Dir, "pinned-answers"), math.MaxInt64, math.MaxInt64); err != nil {
		return nil, err
	}
	if g.urls, err = responses.Open(filepath.Join(cfg.Cache.Dir, "urls"), math.MaxInt64, maxURLBytes); err != nil {
		return nil, err
	}
	var migrated bool
	if g.Ledger, migrated, err = provenance.Open(filepath.Join(cfg.Cache.Dir, "provenance"), g.stored); err != nil {
		return nil, err
	}
	g.reapplyRefusals()
	g.locations, err = lru.NewWithEvict(maxLocations, func(key, _ blobs.Digest) { g.Cache.Withdraw(key) })
	if err != nil {
		return nil, err
	}
	cfg.Cache.Records = g.record
	cfg.Cache.Announced = func() []blobs.Digest { return slices.Concat(g.sharedResponses(), g.sharedLocations(), g.sharedURLs()) }
	cfg.Cache.Private = g.hides
	if g.Cache, err = cache.Open(cfg.Cache); err != nil {
		return nil, err
	}
	g.URLs = urlcache.New(g.group, urlcache.Config{
		Blobs: g.Cache, Origin: g.Origin, Records: g.urls, Pinned: g.pinned, Gate: urlGate{g},
		Private: cfg.Private, Offline: cfg.Origin.Offline, TTL: cfg.TTL, OriginBytes: cfg.Cache.Meter.Origin,
	})
	close(g.opened)
	g.group.Go(g.retryRefusals)
	if !migrated {
		g.migrate(parts)
	}
	if cfg.Private {
		cfg.Cache.Node.Handle(refusalApp, tapestry.HandlerFunc(g.receiveNotice))
	}
	return g, nil
}

// Close stops all requests and downloads.
func (g *Gate) Close() error {
	g.group.Stop()
	ctx, cancel := context.WithTimeout(context.Background(), lastSaveTimeout)
	defer cancel()
	g.saveRefusals(ctx)
	g.Cache.Close()
	g.Origin.Close()
	return g.Ledger.Close()
}

// stored reports whether the cache has a blob. Until the cache is open, it may have any.
func (g *Gate) stored(d blobs.Digest) bool {
	if g.Cache == nil {
		return true
	}
	_, ok := g.Cache.Stat(d)
	return ok
}

// Permits reports whether the mirror may contact host.
func (g *Gate) Permits(host string) bool { return g.permits(host, g.cfg.Origin.Exposed) }

// PermitsClient reports whether the mirror may contact host for the client of r.
func (g *Gate) PermitsClient(r *http.Request, host string) bool {
	return g.permits(host, g.cfg.Origin.Exposed || origin.IsRemote(r))
}

func (g *Gate) permits(host string, remote bool) bool {
	needsList := len(g.cfg.Origins) > 0 || (remote && !g.cfg.Origin.Offline)
	return !needsList || g.Lists(host)
}

// Lists reports whether the operator has listed host as an origin.
func (g *Gate) Lists(host string) bool { return matchesHost(g.cfg.Origins, host) }

func matchesHost(patterns []string, host string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		if address, _, _ := strings.Cut(pattern, "]"); strings.HasPrefix(address, "[") && strings.Contains(address, ":") {
			pattern = `\` + pattern // An IPv6 address is not a character class.
		}
		matched, _ := path.Match(pattern, strings.ToLower(host))
		return matched
	})
}

// Access says who wants to read in which part of an origin.
type Access struct {
	Host string
	// UserAgent is that of the client, which determines how long it waits for the origin.
	UserAgent string
	// Scope names the unit of access control, such as a repository, uniquely among all origins. A
	// refusal suspends its principal in the whole scope.
	Scope string
	// Inner lists the scopes to which a refusal in Scope extends.
	Inner []string
	// Repository is set for a registry.
	Repository origin.Repository
	// Arrival accepts the registry's tokens that are newer than the client's request.
	Arrival origin.Freshness
	// Client is the credential that the client has presented.
	Client origin.Credential
	// Own is a credential of the mirror for this request, in addition to that for the host.
	Own origin.Credential
	// Unchallenged means that the client may have a credential, and present it after ErrLogin.
	Unchallenged bool
	// Personal means that the response depends on the client, so no anonymous request can replace it.
	Personal bool
	// ClientOnly rules out the mirror's own credentials.
	ClientOnly bool
	// Auxiliary marks a request that origins may restrict on its own, such as a list of tags. Its
	// outcome says nothing about the scope.
	Auxiliary bool
	// Secret is a credential that is part of the URL, such as a signature.
	Secret string
}

func (a Access) isRegistry() bool { return a.Repository != origin.Repository{} }
