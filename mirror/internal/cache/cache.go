// Package cache stores the mirror's blobs and exchanges them with peers. It knows nothing of
// registries, hubs or credentials: the caller authorizes each request and supplies an Origin.
//
// Data from peers is verified in chunks, and a peer that sends corrupt data is avoided for an hour.
// A download leaves a slow source after about a second, and resumes after an interruption, even
// after a restart. A cached file is hashed at its first use after a restart or a change, after
// seven days, and when a client seems to retry a download.
package cache

import (
	"context"
	"errors"
	"io"
	"path/filepath"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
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
	// errSize reports that a blob does not have the size in Blob.Size.
	errSize = errors.New("the file does not have the expected size")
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
	// errNotAllowed, and a rejected peer is skipped. It may be called after the request has ended.
	Allow func(context.Context, Copy) bool
	// Started, if not nil, is called if this request starts a download, before the download is
	// visible to others. Done is called once that download is verified, before its last byte is
	// released.
	Started, Done func()
	// Wrong, if not nil, is called if that download fails because no source has these bytes.
	Wrong func()
}

// Member is one blob of a set.
type Member struct {
	Digest Digest
	Size   int64
}

// A Counter counts bytes.
type Counter interface{ Add(float64) }

// Meter counts the bytes received from origins, from peers in this zone and from other peers, and
// those served to clients. All fields are required.
type Meter struct{ Origin, Zone, Elsewhere, Served Counter }

// Config configures a Cache. The functions are required. They are called concurrently, possibly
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

// Cache is a store of blobs that is filled from peers and origins. It is safe for concurrent use.
//
// It connects parts that own their state. A part uses only those that precede it here.
type Cache struct {
	group  *job.Group
	store  *blobs.Store
	served servedCounter

	local      *inventory    // the copies on this machine
	announcer  *announcer    // publishes them
	verifier   *verifier     // checks them against their digests
	duplicates *duplicates   // drops those that a shared directory has too
	peers      *peerClient   // finds peers and sends them requests
	origins    *originClient // reads from origins
	segmenter  *segmenter    // fetches ranges ahead of a download
	proxy      *proxy        // serves clients without a copy
	server     *peerServer   // serves peers
	downloader *downloader   // gets missing blobs
	shards     *shardQuotas  // limits the space of large models
	ranges     *rangeServer  // serves ranges of missing blobs
}

// Open opens the cache in cfg.Dir and announces its blobs in the background.
func Open(cfg Config) (*Cache, error) {
	c := &Cache{served: servedCounter{cfg.Meter.Served}}
	var err error
	c.store, err = blobs.Open(cfg.Dir, cfg.MaxBytes, func(evicted []Digest) { c.announcer.withdraw(evicted) })
	if err != nil {
		return nil, err
	}
	c.group = job.NewGroup()
	c.connectParts(cfg)
	c.segmenter.removeLeftovers()
	c.group.Go(func() {
		c.announcer.announceAll(cfg.Announced)
		c.share()
	})
	return c, nil
}

// connectParts creates the parts around c.store and c.group.
func (c *Cache) connectParts(cfg Config) {
	c.local = &inventory{store: c.store, maxBytes: cfg.MaxBytes, shared: shared{dirs: cfg.Shared}, isPrivate: cfg.Private}
	c.announcer = &announcer{node: cfg.Node, app: cfg.App, local: c.local, group: c.group}
	c.verifier = newVerifier(c.local, c.group, c.announcer.withdraw)
	c.duplicates = &duplicates{local: c.local, verifier: c.verifier, announcer: c.announcer}
	c.peers = newPeerClient(cfg, c.group)
	c.origins = &originClient{limits: cfg.Limits, received: cfg.Meter.Origin, times: lru.MustNew[string, time.Duration](maxOrigins)}
	c.segmenter = &segmenter{dir: filepath.Join(cfg.Dir, segmentsDir), store: c.store, origins: c.origins, group: c.group}
	c.proxy = &proxy{origins: c.origins, served: c.served}
	chains := new(chains)
	c.server = &peerServer{
		local: c.local, verifier: c.verifier, chains: chains,
		limits: cfg.Limits, records: cfg.Records, ctx: c.group.Context(),
	}
	c.downloader = &downloader{
		local: c.local, verifier: c.verifier, announcer: c.announcer,
		peers: c.peers, origins: c.origins, segmenter: c.segmenter, chains: chains, group: c.group,
	}
	c.shards = &shardQuotas{
		local: c.local, group: c.group, prefetch: c.downloader.prefetch, withdraw: c.announcer.withdraw,
		sets: lru.MustNew[string, *shardSet](maxShardSets),
	}
	c.ranges = &rangeServer{
		downloader: c.downloader, shards: c.shards, proxy: c.proxy,
		usage: rangeTracker{files: lru.MustNew[Digest, rangeUsage](maxRangedFiles)},
	}
}

// Close stops all downloads. They resume when they are requested after the next Open.
func (c *Cache) Close() { c.group.Stop() }

// Bytes returns the disk space in use, including that of unfinished downloads.
func (c *Cache) Bytes() int64 { return c.store.Bytes() }

// Announce announces, in the background, that Config.Records has a record for d.
func (c *Cache) Announce(d Digest) { c.announcer.addRecord(d) }

// Withdraw undoes Announce. A blob with that digest stays announced.
func (c *Cache) Withdraw(d Digest) { c.announcer.removeRecord(d) }

// Reannounce announces or withdraws d in the background, after Config.Private has changed for it.
func (c *Cache) Reannounce(d Digest) { c.announcer.reannounceLater(d) }

// Stream serves the requests of a peer.
func (c *Cache) Stream(ctx context.Context, g tapestry.GUID, stream network.Stream) {
	c.server.serve(ctx, g, stream)
}

// PauseHashing blocks all verifications of stored blobs until resume is called. It is for tests.
func (c *Cache) PauseHashing() (resume func()) { return c.verifier.pause() }

// Verifications returns the number of blobs with a running or finished verification.
func (c *Cache) Verifications() int { return c.verifier.latest.Len() }
