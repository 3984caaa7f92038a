package cache

import (
	"context"
	"errors"
	"math"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

const (
	// maxShortRange is the length in bytes up to which a range is not delayed for its whole file.
	maxShortRange = 16 << 20
	// rangeShare limits the proxied ranges of a file to 1/rangeShare of its size. A client that reads
	// more is probably downloading the file in pieces, so the mirror starts to cache it.
	rangeShare = 8
	// rangeTTL is how long after the last range of a file its ranges are still added up.
	rangeTTL = 10 * time.Minute
	// rangeWait is how long a range waits for a download in progress to reach it.
	rangeWait = time.Second
	// copyPerRange is how many bytes from a peer are worth one request to the origin. A file is copied
	// from a peer once its ranges have paid for that.
	copyPerRange   = 32 << 20
	maxRangedFiles = 10_000
	// maxMissed is the number of proxied ranges that a download fetches again in parallel.
	maxMissed = 16
)

// A rangeServer decides whether the origin or a download serves a range of an uncached blob.
type rangeServer struct {
	*downloader
	shards *shardQuotas
	proxy  *proxy

	usage rangeTracker
}

// rangeTracker adds up the proxied ranges of each file.
type rangeTracker struct {
	mu    sync.Mutex
	files lru.Cache[blobs.Digest, rangeUsage]
}

type rangeUsage struct {
	bytes   int64
	count   int64
	last    time.Time
	copyAt  int64     // the count at which to look for a peer again
	copying time.Time // when a copy from a peer was started for these ranges
	missed  []span    // proxied ranges that are long enough for a segment
}

// update applies f to the usage of a file, and returns the result.
func (t *rangeTracker) update(d blobs.Digest, f func(*rangeUsage)) rangeUsage {
	t.mu.Lock()
	defer t.mu.Unlock()
	usage, _ := t.files.Get(d)
	if time.Since(usage.last) >= rangeTTL {
		usage = rangeUsage{}
	}
	f(&usage)
	usage.last = time.Now()
	t.files.Add(d, usage)
	return usage
}

// total returns the sum of the proxied ranges of a file.
func (t *rangeTracker) total(d blobs.Digest) int64 { return t.update(d, func(*rangeUsage) {}).bytes }

// takeMissed returns and forgets the long proxied ranges of a file.
func (t *rangeTracker) takeMissed(d blobs.Digest) (missed []span) {
	t.update(d, func(u *rangeUsage) { missed, u.missed = u.missed, nil })
	return missed
}

// proxyRange serves a small range of an uncached blob from the origin, and reports whether the
// request is done. If the origin fails, the caller falls back to a whole download.
func (s *rangeServer) proxyRange(w http.ResponseWriter, r *http.Request, b Blob) (done bool, err error) {
	if b.Origin == nil || !isPlainRange(w, r) || s.local.has(b.Digest) {
		return false, nil
	}
	size := b.probableSize()
	waited := s.local.store.Arrives(b.Digest) // cacheServes waits for that download
	if (size > 0 && !s.isSmallRange(r, b.Digest, size)) || s.cacheServes(r, b) {
		return false, nil
	}
	// A range that starts the download is served by it, so that the origin sends its bytes once.
	want, counted := requestedRange(r, size)
	if counted && s.countRange(r.Context(), b, want, size) && !waited && s.downloadServes(r, b.Digest) {
		return false, nil
	}
	direct := b
	if s.local.store.Arrives(b.Digest) || s.local.store.Fits(size) { // One download costs less than many prefixes.
		direct = b.ranged()
	}
	resp, err := s.proxy.openInTime(w, r, direct)
	if err != nil {
		return errors.Is(err, ErrRange), err
	}
	if !resp.partial || (resp.size != size && !s.isSmallRange(r, b.Digest, resp.size)) {
		resp.Close()
		return false, nil
	}
	if !counted {
		s.countRange(r.Context(), b, resp.span, resp.size)
	}
	s.proxy.relay(w, r, b, resp)
	return true, nil
}

// countRange adds a range to those of a blob, and starts the download if they are too many. It
// reports whether they are, and the range is long enough for a segment.
func (s *rangeServer) countRange(ctx context.Context, b Blob, want span, size int64) bool {
	usage := s.usage.update(b.Digest, func(u *rangeUsage) {
		u.bytes += want.length()
		if want.length() >= minSegment && len(u.missed) < maxMissed {
			u.missed = append(u.missed, want)
		}
	})
	if usage.bytes <= size/rangeShare || !s.local.store.Fits(size) || !s.shards.admit(ctx, b) {
		return false
	}
	s.prefetch(ctx, b)
	return want.length() >= minSegment
}

// isPlainRange reports whether r requests one range of a blob, with no precondition that may fail.
// The first byte alone does not count: the Hub's JavaScript client asks for it to learn the size of
// a file that it is about to download.
func isPlainRange(w http.ResponseWriter, r *http.Request) bool {
	spec := r.Header.Get("Range")
	return r.Method == http.MethodGet &&
		spec != "" && spec != "bytes=0-" && spec != "bytes=0-0" && !strings.Contains(spec, ",") &&
		ifRangeHolds(w, r) && r.Header.Get("If-Match") == "" && r.Header.Get("If-None-Match") == ""
}

// isSmallRange reports whether r requests too little of a file to wait for a whole download.
func (s *rangeServer) isSmallRange(r *http.Request, d blobs.Digest, size int64) bool {
	want, ok := requestedRange(r, size)
	if !ok {
		return true // the origin rejects it
	}
	limit := size / rangeShare
	return size > small && want.length() <= limit &&
		(want.length() <= maxShortRange || s.usage.total(d)+want.length() <= limit)
}

// cacheServes reports whether a download should serve the small range that r requests.
//
// A peer's chunk cannot be verified without the rest of the blob, and a client that reads little of
// a blob cannot verify it either. So it gets a peer's bytes only from a complete copy.
func (s *rangeServer) cacheServes(r *http.Request, b Blob) bool {
	usage := s.usage.update(b.Digest, func(u *rangeUsage) { u.count++ })
	size := b.probableSize()
	if size > 0 && size <= usage.count*copyPerRange && usage.count >= usage.copyAt && s.local.store.Fits(size) && !s.local.store.Arrives(b.Digest) {
		usage = s.copyFromPeer(r.Context(), b)
	}
	if usage.copying.IsZero() || usage.bytes > size/rangeShare {
		return s.downloadServes(r, b.Digest)
	}
	ctx, cancel := context.WithDeadline(r.Context(), usage.copying.Add(rangeWait))
	defer cancel()
	file, err := s.local.store.Open(ctx, b.Digest)
	if err != nil {
		return false
	}
	defer file.Close()
	_ = file.Await(ctx, math.MaxInt64) // until the download has ended
	return file.Verified()
}

// copyFromPeer starts the download of a blob if a peer has all of it.
func (s *rangeServer) copyFromPeer(ctx context.Context, b Blob) rangeUsage {
	if !s.wholeOnPeer(ctx, b) {
		return s.usage.update(b.Digest, func(u *rangeUsage) { u.copyAt = 2 * u.count })
	}
	usage := s.usage.update(b.Digest, func(u *rangeUsage) { u.copying = time.Now() })
	if s.shards.admit(ctx, b) {
		s.prefetch(ctx, b)
	}
	return usage
}

// downloadServes reports whether a download in progress should serve r: the range is large, is
// worth a segment, or arrives within rangeWait. A peer's bytes count once the blob is verified.
func (s *rangeServer) downloadServes(r *http.Request, d blobs.Digest) bool {
	ctx, cancel := context.WithTimeout(r.Context(), rangeWait)
	defer cancel()
	file, err := s.local.store.Open(ctx, d)
	if err != nil {
		return false
	}
	defer file.Close()
	size, err := file.Size()
	if err != nil {
		return false
	}
	want, _ := requestedRange(r, size)
	fromOrigin := s.segmenter.originSupplies(d, want.from)
	getsSegment := func() bool { return fromOrigin && s.segmenter.suitsSegment(want) }
	if file.Verified() || !s.isSmallRange(r, d, size) || getsSegment() {
		return true
	}
	if !fromOrigin && want.length() >= minSegment && s.usage.total(d) > size/rangeShare {
		// This client probably needs the whole blob, so it loses little by waiting for that.
		ctx, cancel := context.WithTimeout(r.Context(), bypassTimeout)
		defer cancel()
		return file.Await(ctx, size) == nil || file.Verified()
	}
	if !fromOrigin {
		want.to = size + 1 // until the download has ended
	}
	if at := s.chains.get(d).position; at.intake != nil && time.Since(at.since) > rangeWait {
		if float64(want.to-file.Have()) > at.rate()*rangeWait.Seconds() {
			return false
		}
	}
	return file.Await(ctx, want.to-1) == nil || file.Verified()
}

// requestedRange returns the bytes that r requests of a file of the given size. It returns false
// unless r has exactly one range, and that range is satisfiable.
func requestedRange(r *http.Request, size int64) (span, bool) {
	spec, isBytes := strings.CutPrefix(r.Header.Get("Range"), "bytes=")
	first, last, hasDash := strings.Cut(strings.TrimSpace(spec), "-")
	from, fromErr := strconv.ParseUint(first, 10, 63)
	to, toErr := strconv.ParseUint(last, 10, 63)
	var s span
	switch {
	case !isBytes || !hasDash:
	case first == "" && toErr == nil:
		s = span{max(size-int64(to), 0), size}
	case fromErr == nil && last == "":
		s = span{int64(from), size}
	case fromErr == nil && toErr == nil:
		s = span{int64(from), min(int64(to), size-1) + 1}
	}
	return s, s.from < s.to
}

func (s span) length() int64 { return s.to - s.from }

// isShortRange reports whether r requests only a short range of a whole file.
func isShortRange(r *http.Request, file *blobs.Reader) bool {
	want, ok := requestedRange(r, file.Have())
	return ok && want.length() <= maxShortRange && want.length() < file.Have() && r.Header.Get("If-Range") == ""
}
