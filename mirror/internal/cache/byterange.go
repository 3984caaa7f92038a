package cache

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/tapestry-dolr/tapestry/mirror/blobs"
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
	rangeWait      = time.Second
	maxRangedFiles = 10_000
)

// rangeTracker adds up the proxied ranges of each file.
type rangeTracker struct {
	mu    sync.Mutex
	files *lru.Cache[blobs.Digest, rangeUsage]
}

type rangeUsage struct {
	bytes int64
	last  time.Time
}

// add records n more bytes of a file and returns the total.
func (t *rangeTracker) add(d blobs.Digest, n int64) int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if usage, ok := t.files.Get(d); ok && time.Since(usage.last) < rangeTTL {
		n += usage.bytes
	}
	t.files.Add(d, rangeUsage{n, time.Now()})
	return n
}

// proxyRange serves a small range of an uncached blob from the origin, and reports whether the
// request is done.
//
// Peers are not used, because a chunk from a peer cannot be verified without the rest of the blob.
// If the origin fails, the caller falls back to a whole download, which does use them.
func (c *Cache) proxyRange(w http.ResponseWriter, r *http.Request, b Blob) (done bool, err error) {
	if b.Origin == nil || !isPlainRange(w, r) || c.has(b.Digest) {
		return false, nil
	}
	if b.Size > 0 && !c.isSmallRange(r, b.Digest, b.Size) || c.downloadServes(r, b.Digest) {
		return false, nil
	}
	resp, err := c.openInTime(w, r, b)
	if err != nil {
		return errors.Is(err, ErrRange), err
	}
	if !resp.partial || !c.isSmallRange(r, b.Digest, resp.size) {
		resp.Close()
		return false, nil
	}
	if c.ranges.add(b.Digest, resp.span.length()) > resp.size/rangeShare && c.store.Fits(resp.size) && c.admitShard(r.Context(), b) {
		c.prefetch(r.Context(), b)
	}
	c.relay(w, r, b, resp)
	return true, nil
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
func (c *Cache) isSmallRange(r *http.Request, d blobs.Digest, size int64) bool {
	want, ok := requestedRange(r, size)
	if !ok {
		return true // the origin rejects it
	}
	limit := size / rangeShare
	return size > small && want.length() <= limit &&
		(want.length() <= maxShortRange || c.ranges.add(d, 0)+want.length() <= limit)
}

// downloadServes reports whether a download in progress should serve r: the range is large, or the
// download reaches its end within rangeWait.
func (c *Cache) downloadServes(r *http.Request, d blobs.Digest) bool {
	ctx, cancel := context.WithTimeout(r.Context(), rangeWait)
	defer cancel()
	file, err := c.store.Open(ctx, d)
	if err != nil {
		return false
	}
	defer file.Close()
	size, err := file.Size()
	if err != nil {
		return false
	}
	want, _ := requestedRange(r, size)
	return !c.isSmallRange(r, d, size) || file.Await(ctx, want.to-1) == nil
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
