// Package cache stores the mirror's blobs and exchanges them with peers. It knows nothing of
// registries, hubs or credentials: the caller authorizes each request and supplies an Origin.
package cache

import (
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/lru"
	"github.com/tapestry-dolr/tapestry/mirror/blobs"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// Digest is the SHA-256 of a blob.
type Digest = blobs.Digest

// Errors that an Origin wraps.
var (
	// ErrUnavailable reports an outage of the origin. The cache then looks for peers once more.
	ErrUnavailable = errors.New("the origin is unavailable")
	// ErrRange reports a range that starts at or after the end of the blob.
	ErrRange = errors.New("the range is not satisfiable")
)

// Errors that the cache returns.
var (
	// ErrNotFound reports that a blob without an Origin is neither here nor on a peer.
	ErrNotFound = errors.New("neither this mirror nor a peer has the file")
	// ErrSize reports that a blob does not have the size in Blob.Size.
	ErrSize = errors.New("the file does not have the expected size")
	// ErrTooLarge reports that a blob exceeds the limit of ReadAll.
	ErrTooLarge = errors.New("the file is too large")

	errNoSize      = errors.New("the origin does not report the size of the file")
	errClosed      = errors.New("the mirror is shutting down")
	errOtherOrigin = errors.New("the file is being downloaded from another origin")
)

// uncacheable reports whether err means that a blob can only be streamed from its origin.
func uncacheable(err error) bool {
	return errors.Is(err, blobs.ErrNoRoom) || errors.Is(err, errNoSize) || errors.Is(err, errOtherOrigin)
}

// An Origin is the authoritative source of one blob.
type Origin interface {
	// Open returns the bytes from offset from up to, but excluding, offset to or the end of the
	// blob. If to is 0, it returns the rest. size is that of the whole blob, or -1 if it is unknown.
	// The body handles stalls and retries itself, and fails when ctx is done.
	Open(ctx context.Context, from, to int64) (body io.ReadCloser, size int64, err error)
}

// Blob describes a blob and where to get it if no peer has it.
type Blob struct {
	Digest Digest
	// Origin is nil if only peers may be used. A download outlives the request that starts it.
	Origin Origin
	// OriginID names the origin's host. A request does not wait for a download from another host.
	OriginID string
	// Size is the expected size, or 0 if it is unknown.
	Size int64
	// SizeHint is the probable size, or 0. It only determines how long to wait for peers.
	SizeHint int64
	// Set names a group of blobs that clients read together, such as the shards of a model. A set
	// that is larger than the cache gets a quota. ListSet returns its members in reading order.
	Set     string
	ListSet func(context.Context) ([]Member, error)

	// Allow, if not nil, decides whether a copy may be used. A rejected local copy causes
	// ErrNotAllowed, and a rejected peer is skipped. It may be called after the request has ended.
	Allow func(context.Context, Copy) bool
	// Started, if not nil, is called if this request starts a download, before the download is
	// visible to others. Done is called once that download is verified, before its last byte is
	// released.
	Started, Done func()
}

// Member is one blob of a set.
type Member struct {
	Digest Digest
	Size   int64
}

// A Counter counts bytes.
type Counter interface{ Add(float64) }

// Meter counts the bytes received from origins, from peers in this zone and from other peers, and
// those served to clients. Any field may be nil.
type Meter struct{ Origin, Zone, Elsewhere, Served Counter }

type noCounter struct{}

// Add implements Counter.
func (noCounter) Add(float64) {}

// Config configures a Cache. The functions may be nil. They are called concurrently, possibly
// before Open returns, and without any lock held.
type Config struct {
	Node *tapestry.Node
	Host host.Host
	// App is the application under which blobs are announced. The caller registers the handlers.
	App      tapestry.AppID
	Dir      string
	MaxBytes int64
	Zone     string
	// Shared lists read-only directories of other programs, whose files are named by digest.
	Shared []string
	Meter  Meter
	// Limits applies to all traffic with peers, and to downloads from origins. It may be nil.
	Limits *transfer.Limits
	// Private reports whether the cache's own copy of a blob must be hidden from peers.
	Private func(Digest) bool
	// Records returns the record that a peer requests with AskPeers.
	Records func(kind string, d Digest) ([]byte, bool)
	// Announced lists the digests to announce at the start, in addition to the blobs.
	Announced func() []Digest
}

const (
	maxLocations = 10_000
	maxOrigins   = 1000
)

// Cache is a store of blobs that is filled from peers and origins. It is safe for concurrent use.
type Cache struct {
	cfg       Config
	node      *tapestry.Node
	store     *blobs.Store
	chains    chains
	shared    shared
	locations lru.Cache[peer.ID, location]
	verifier  verifier
	batcher   batcher
	shardSets lru.Cache[string, *shardSet]
	ranges    rangeTracker
	meter     Meter

	sources     transfer.Referee                 // how peers and origins have performed
	originTimes lru.Cache[string, time.Duration] // per MiB of the last download, by OriginID
	waste       budget
	segments    sync.Map // Digest to the *segments of its download from the origin

	peerDownloads atomic.Int32    // number of downloads from peers
	arriving      sync.Map        // Digest to the OriginID of its download
	starting      [256]sync.Mutex // by the first byte of a digest; serializes Blob.Started
	records       sync.Map        // set of the digests passed to Announce

	group *job.Group
	ctx   context.Context // of group
}

// Open opens the cache in cfg.Dir and announces its blobs in the background.
func Open(cfg Config) (*Cache, error) {
	c := &Cache{
		cfg: cfg, node: cfg.Node, meter: cfg.Meter, shared: shared{dirs: cfg.Shared},
		locations: newCache[peer.ID, location](maxLocations), originTimes: newCache[string, time.Duration](maxOrigins),
		verifier: verifier{
			latest: newCache[Digest, *verification](maxVerifications),
			slots:  make(chan struct{}, maxHashing),
		},
		ranges:    rangeTracker{files: newCache[Digest, rangeUsage](maxRangedFiles)},
		shardSets: newCache[string, *shardSet](maxShardSets),
	}
	for _, counter := range []*Counter{&c.meter.Origin, &c.meter.Zone, &c.meter.Elsewhere, &c.meter.Served} {
		if *counter == nil {
			*counter = noCounter{}
		}
	}
	var err error
	if c.store, err = blobs.Open(cfg.Dir, cfg.MaxBytes, c.withdraw); err != nil {
		return nil, err
	}
	c.removeSegments()
	c.group = job.NewGroup()
	c.ctx = c.group.Context()
	c.group.Go(func() {
		c.announceAll()
		c.share()
	})
	return c, nil
}

// Close stops all downloads. They resume when they are requested after the next Open.
func (c *Cache) Close() error {
	c.group.Stop()
	return nil
}

// Bytes returns the disk space in use, including that of unfinished downloads.
func (c *Cache) Bytes() int64 { return c.store.Bytes() }

// PauseHashing blocks all verifications of stored blobs until resume is called. It is for tests.
func (c *Cache) PauseHashing() (resume func()) {
	for range maxHashing {
		c.verifier.slots <- struct{}{}
	}
	return func() {
		for range maxHashing {
			<-c.verifier.slots
		}
	}
}

// Verifications returns the number of blobs with a running or finished verification.
func (c *Cache) Verifications() int { return c.verifier.latest.Len() }

func newCache[K comparable, V any](size int) lru.Cache[K, V] {
	c, err := lru.New[K, V](size)
	if err != nil {
		panic(err) // size is positive
	}
	return c
}
