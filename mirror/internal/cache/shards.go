package cache

import (
	"context"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

// With LRU eviction, reading a model that is larger than the cache evicts everything else, and then
// each shard just before the next machine needs it. So such a model gets a quota, within which its
// first shards stay and the later ones replace each other.

const (
	maxShardSets = 100
	// shardSetTTL is how long an unused listing and its quota are kept.
	shardSetTTL = 10 * time.Minute
	// listRetryDelay is how long after a failed listing the next one may start.
	listRetryDelay = 5 * time.Second
	// lateShardDelay lets the first shards take the quota if a client requests many concurrently.
	lateShardDelay = 500 * time.Millisecond
	// commitWait is how long a shard waits for a received one to be synced, so as to replace it.
	commitWait = 3 * time.Second
)

// shardQuotas decides which shards of large models go through the cache.
type shardQuotas struct {
	local    *inventory
	group    *job.Group
	prefetch func(context.Context, Blob) // starts a download
	withdraw func([]Digest)              // called after shards have been removed

	sets lru.Cache[string, *shardSet] // by Blob.Set
}

// shardSet is the caching policy for the shards of one set.
type shardSet struct {
	mu     job.Mutex // may be held during a request to the hub
	used   time.Time
	retry  time.Time // when to repeat a failed listing; zero if the listing has succeeded
	shards []Member  // in order; nil if they all fit into the cache, or the listing has failed
	quota  int64     // in bytes
	head   int       // number of leading shards that fit into the quota
}

// admit reports whether a file of a model may go through the cache. For a shard of a model
// that is larger than the cache, it makes room within the quota and starts the download.
func (q *shardQuotas) admit(ctx context.Context, b Blob) bool {
	if b.Set == "" || b.ListSet == nil || q.local.has(b.Digest) || q.local.store.Arrives(b.Digest) {
		return true
	}
	set := &shardSet{mu: job.NewMutex()}
	if existing, ok, _ := q.sets.PeekOrAdd(b.Set, set); ok {
		set = existing
	}
	set.mu.Lock()
	if time.Since(set.used) > shardSetTTL || (!set.retry.IsZero() && time.Now().After(set.retry)) {
		shards, err := b.ListSet(q.group.Context())
		q.plan(set, b.Set, shards)
		set.retry = time.Time{}
		if err != nil {
			set.retry = time.Now().Add(listRetryDelay)
		}
	}
	set.used = time.Now()
	i := slices.IndexFunc(set.shards, func(s Member) bool { return s.Digest == b.Digest })
	late := i >= set.head
	set.mu.Unlock()
	if i < 0 {
		return true
	}
	if late {
		job.Sleep(ctx, lateShardDelay)
	}
	for deadline := time.Now().Add(commitWait); ; {
		admitted, retry := q.start(ctx, set, b)
		if admitted || !retry || time.Now().After(deadline) || !job.Sleep(ctx, minInterval) {
			return admitted
		}
	}
}

// plan sets the quota of shards that do not fit into the cache. The caller has locked set.
func (q *shardQuotas) plan(set *shardSet, name string, shards []Member) {
	var total, largest int64
	others := q.local.store.Bytes()
	for _, s := range shards {
		total, largest = total+s.Size, max(largest, s.Size)
		if q.local.store.Has(s.Digest) {
			others -= s.Size
		}
	}
	set.shards, set.head = nil, 0
	// The floor must also leave room for the client's copy of a shard.
	limit := min(q.local.maxBytes, max(q.local.store.FloorCapacity()-largest, 0))
	if q.local.store.Fits(total) {
		return
	}
	set.shards, set.quota = shards, min(max(limit-others, limit/2, largest), limit)
	for left := set.quota; set.head < len(shards) && shards[set.head].Size <= left; set.head++ {
		left -= shards[set.head].Size
	}
	advice := "raise --mirror-max-bytes"
	if limit < q.local.maxBytes {
		advice = "free disk space or lower --mirror-min-free"
	}
	if set.head < len(shards) {
		logger.Warnw("model is larger than the cache, so only some shards are kept; "+advice,
			"files", name, "bytes", total, "cache_bytes", limit)
	}
}

// start starts the download of a shard if it fits into the quota, if necessary in place of
// other shards. Otherwise retry reports whether there will be room once a download is committed.
func (q *shardQuotas) start(ctx context.Context, set *shardSet, b Blob) (started, retry bool) {
	set.mu.Lock()
	defer set.mu.Unlock()
	if q.local.has(b.Digest) || q.local.store.Arrives(b.Digest) {
		return true, false
	}
	excess := -set.quota
	for _, s := range set.shards {
		if s.Digest == b.Digest || q.takesSpace(s.Digest) {
			excess += s.Size
		}
	}
	var victims []blobs.Digest
	// The last shard of the head is replaceable too. That leaves room to pass later shards on to
	// machines that download at the same time.
	for _, s := range slices.Backward(set.shards[max(set.head-1, 0):]) {
		if excess > 0 && q.local.store.Has(s.Digest) && !q.local.store.Pinned(s.Digest) {
			victims, excess = append(victims, s.Digest), excess-s.Size
		} else if excess > 0 {
			retry = retry || q.isReceived(ctx, s)
		}
	}
	if excess > 0 {
		return false, retry
	}
	for _, d := range victims {
		q.local.store.Remove(d)
	}
	if len(victims) > 0 {
		q.group.Go(func() { q.withdraw(victims) })
	}
	q.prefetch(ctx, b)
	return true, false
}

// takesSpace reports whether a shard is stored, or is being downloaded to be stored.
func (q *shardQuotas) takesSpace(d Digest) bool {
	return (q.local.store.Arrives(d) && !q.local.store.IsTransient(d)) || q.local.store.Has(d)
}

// isReceived reports whether all bytes of a shard have arrived, even if they are not yet committed.
func (q *shardQuotas) isReceived(ctx context.Context, s Member) bool {
	file, err := q.local.store.Open(ctx, s.Digest)
	if err != nil {
		return false
	}
	defer file.Close()
	return !file.Transient() && file.Have() == s.Size
}
