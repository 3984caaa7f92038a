package mirror

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/mirror/blobs"
)

// With LRU eviction, reading a model that is larger than the cache evicts everything else, and then
// each shard just before the next machine needs it. So such a model gets a quota, within which its
// first shards stay and the later ones replace each other.

const (
	maxShardSets = 100
	// shardSetTTL is how long an unused listing and its quota are kept.
	shardSetTTL = 10 * time.Minute
	// listTimeout bounds the listing of a directory, which delays a client's download.
	listTimeout  = 3 * time.Second
	maxListPages = 20
	// listRetryDelay is how long after a failed listing the next one may start.
	listRetryDelay = 5 * time.Second
	// lateShardDelay lets the first shards take the quota if a client requests many concurrently.
	lateShardDelay = 500 * time.Millisecond
	// commitWait is how long a shard waits for a received one to be synced, so as to replace it.
	commitWait = 3 * time.Second
)

var (
	// resolvePath splits the path of a file into repository type, repository and file name.
	resolvePath = regexp.MustCompile(`^/(?:(datasets|spaces)/)?([^/]+(?:/[^/]+)??)/resolve/[^/]+/(.+)$`)
	// shardName matches the name of a shard, and captures what precedes and follows its number.
	shardName = regexp.MustCompile(`^(.*?-)\d+((?:-of-\d+)?\.[^/]+)$`)
	nextLink  = regexp.MustCompile(`<([^>]+)>;\s*rel="next"`)
)

// shardKey identifies the files of one commit whose names differ only in the shard number.
type shardKey struct {
	listing string // URL of their directory's listing
	pattern string
}

type shard struct {
	name   string
	digest blobs.Digest
	size   int64
}

// shardSet is the caching policy for the shards of one shardKey.
type shardSet struct {
	locked chan struct{} // a mutex that may be held during a request to the hub
	used   time.Time
	retry  time.Time // when to repeat a failed listing; zero if the listing has succeeded
	shards []shard   // in order; nil if they all fit into the cache, or the listing has failed
	quota  int64     // in bytes
	head   int       // number of leading shards that fit into the quota
}

func (s *shardSet) lock()   { s.locked <- struct{}{} }
func (s *shardSet) unlock() { <-s.locked }

// shardPattern returns a file name without its shard number, or "" if it has none.
func shardPattern(name string) string {
	if parts := shardName.FindStringSubmatch(name); parts != nil {
		return parts[1] + "*" + parts[2]
	}
	return ""
}

// shardKeyOf returns the key of the file that r requests, and false if the file is not a shard.
func (m *Mirror) shardKeyOf(r *http.Request, commit string) (shardKey, bool) {
	parts := resolvePath.FindStringSubmatch(strings.TrimPrefix(r.URL.Path, modelsPath))
	if parts == nil || commit == "" {
		return shardKey{}, false
	}
	dir := url.URL{Path: path.Join("/api", cmp.Or(parts[1], "models"), parts[2], "tree", commit, path.Dir(parts[3]))}
	key := shardKey{m.hub.String() + dir.EscapedPath(), shardPattern(parts[3])}
	return key, key.pattern != ""
}

// admitShard reports whether a file of a model may go through the cache. For a shard of a model
// that is larger than the cache, it makes room within the quota and starts the download.
func (m *Mirror) admitShard(r *http.Request, c content, commit string) bool {
	key, ok := m.shardKeyOf(r, commit)
	if !ok || m.has(c.digest) || m.store.Arrives(c.digest) {
		return true
	}
	set := &shardSet{locked: make(chan struct{}, 1)}
	if existing, ok, _ := m.shardSets.PeekOrAdd(key, set); ok {
		set = existing
	}
	set.lock()
	if time.Since(set.used) > shardSetTTL || !set.retry.IsZero() && time.Now().After(set.retry) {
		shards, err := m.listShards(key, c.header)
		m.planShards(set, key, shards)
		set.retry = time.Time{}
		if err != nil {
			set.retry = time.Now().Add(listRetryDelay)
		}
	}
	set.used = time.Now()
	i := slices.IndexFunc(set.shards, func(s shard) bool { return s.digest == c.digest })
	late := i >= set.head
	set.unlock()
	if i < 0 {
		return true
	}
	if late {
		job.Sleep(r.Context(), lateShardDelay)
	}
	for deadline := time.Now().Add(commitWait); ; {
		admitted, retry := m.startShard(r.Context(), set, c)
		if admitted || !retry || time.Now().After(deadline) || !job.Sleep(r.Context(), retryPause) {
			return admitted
		}
	}
}

// serveExcessShard serves a shard that exceeds its model's quota directly from the hub. During an
// outage it uses the cache regardless of the quota, because a peer may have the shard.
func (m *Mirror) serveExcessShard(w http.ResponseWriter, r *http.Request, c content) {
	got, err := m.askInTime(r.Context(), directRequest(r, c), nil)
	switch {
	case err == nil:
		m.relay(w, r, c, got)
	case down(err) && r.Context().Err() == nil:
		m.serveContent(w, r, c)
	default:
		m.refuse(w, r, c.client.host, err)
	}
}

// listShards returns the shards for key in order. After an error, it returns those found so far.
func (m *Mirror) listShards(key shardKey, header http.Header) (shards []shard, err error) {
	ctx, cancel := context.WithTimeout(m.ctx, listTimeout)
	defer cancel()
	at := key.listing
	for page := 0; page < maxListPages && strings.HasPrefix(at, m.hub.String()+"/"); page++ {
		var got *http.Response
		got, err = m.askSoon(ctx, question{method: http.MethodGet, at: at, header: header}, true)
		if err != nil {
			break
		}
		var files []struct {
			Path string
			Size int64
			LFS  struct{ OID string }
		}
		err = json.NewDecoder(io.LimitReader(got.Body, maxAnswer)).Decode(&files)
		got.Body.Close()
		if err != nil {
			break
		}
		for _, f := range files {
			if d, err := blobs.ParseDigest(f.LFS.OID); err == nil && shardPattern(f.Path) == key.pattern {
				shards = append(shards, shard{f.Path, d, f.Size})
			}
		}
		at = ""
		if next := nextLink.FindStringSubmatch(got.Header.Get("Link")); next != nil {
			at = next[1]
		}
	}
	slices.SortFunc(shards, func(a, b shard) int { // numerically, even without leading zeros
		return cmp.Or(len(a.name)-len(b.name), strings.Compare(a.name, b.name))
	})
	return shards, err
}

// planShards sets the quota of shards that do not fit into the cache. The caller has locked set.
func (m *Mirror) planShards(set *shardSet, key shardKey, shards []shard) {
	var total, largest int64
	available := m.cfg.MaxBytes - m.store.Bytes()
	for _, s := range shards {
		total, largest = total+s.size, max(largest, s.size)
		if m.store.Has(s.digest) {
			available += s.size
		}
	}
	set.shards, set.head = nil, 0
	if m.store.Fits(total) {
		return
	}
	set.shards, set.quota = shards, min(max(available, m.cfg.MaxBytes/2, largest), m.cfg.MaxBytes)
	for left := set.quota; set.head < len(shards) && shards[set.head].size <= left; set.head++ {
		left -= shards[set.head].size
	}
	logger.Warnw("model is larger than the cache, so only some shards are kept; raise --mirror-max-bytes",
		"listing", key.listing, "files", key.pattern, "bytes", total, "cache_bytes", m.cfg.MaxBytes)
}

// startShard starts the download of a shard if it fits into the quota, if necessary in place of
// other shards. Otherwise retry reports whether there will be room once a download is committed.
func (m *Mirror) startShard(ctx context.Context, set *shardSet, c content) (started, retry bool) {
	set.lock()
	defer set.unlock()
	if m.has(c.digest) || m.store.Arrives(c.digest) {
		return true, false
	}
	excess := -set.quota
	for _, s := range set.shards {
		if s.digest == c.digest || m.store.Arrives(s.digest) || m.store.Has(s.digest) {
			excess += s.size
		}
	}
	var victims []blobs.Digest
	// The last shard of the head is replaceable too. That leaves room to pass later shards on to
	// machines that download at the same time.
	for _, s := range slices.Backward(set.shards[max(set.head-1, 0):]) {
		if excess > 0 && m.store.Has(s.digest) {
			victims, excess = append(victims, s.digest), excess-s.size
		} else if excess > 0 {
			retry = retry || m.isReceived(ctx, s)
		}
	}
	if excess > 0 {
		return false, retry
	}
	for _, d := range victims {
		m.store.Remove(d)
	}
	if len(victims) > 0 {
		m.group.Go(func() { m.withdraw(victims) })
	}
	m.prefetch(ctx, c)
	return true, false
}

// isReceived reports whether all bytes of a shard have arrived, even if they are not yet committed.
func (m *Mirror) isReceived(ctx context.Context, s shard) bool {
	file, err := m.store.Open(ctx, s.digest)
	if err != nil {
		return false
	}
	defer file.Close()
	return file.Have() == s.size
}
