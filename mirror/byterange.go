package mirror

import (
	"context"
	"errors"
	"fmt"
	"io"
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

// proxyRange serves a small range of an uncached file from the origin, and reports whether it has
// responded. The size of the file is 0 if it is unknown. The origin checks the client's credentials
// itself, so no grant is needed for the range. A download of the whole file starts only if admit
// returns true.
//
// Peers are not used, because a part from a peer cannot be verified without the rest of the file.
// If the origin fails, the caller falls back to a whole download, which does use them.
func (m *Mirror) proxyRange(w http.ResponseWriter, r *http.Request, c content, size int64, admit func() bool) bool {
	if !isPlainRange(r, c) || m.has(c.digest) {
		return false
	}
	if size > 0 && !m.isSmallRange(r, c.digest, size) || m.downloadServes(r, c.digest) {
		return false
	}
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	got, err := m.askInTime(ctx, directRequest(r, c), nil) // one slow range is not an outage
	var refusal *OriginError
	if errors.As(err, &refusal) && refusal.Status == http.StatusRequestedRangeNotSatisfiable {
		m.refuse(w, r, c.client.host, err)
		return true
	}
	if err != nil {
		return false
	}
	defer got.Body.Close()
	want, total, ok := returnedRange(r, got)
	if !ok || size > 0 && total != size || !m.isSmallRange(r, c.digest, total) {
		return false
	}
	if m.ranges.add(c.digest, want.length()) > total/rangeShare && m.store.Fits(total) && admit() {
		m.prefetch(r.Context(), c)
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Range", got.Header.Get("Content-Range"))
	w.Header().Set("Content-Length", strconv.FormatInt(want.length(), 10))
	w.Header().Set("Accept-Ranges", "bytes")
	w.Header().Set("Docker-Content-Digest", "sha256:"+c.digest.String())
	w.Header().Set("Etag", c.etag)
	w.WriteHeader(http.StatusPartialContent)
	body := stallReader{got.Body, cancel}
	n, _ := io.CopyN(w, body, want.length()) // the client detects a short body by its length
	m.meter.received.WithLabelValues(fromOrigin).Add(float64(n))
	m.meter.served.Add(float64(n))
	return true
}

// stallReader calls abort if a read takes longer than stallTime.
type stallReader struct {
	from  io.Reader
	abort func()
}

// Read implements io.Reader.
func (r stallReader) Read(b []byte) (int, error) {
	defer time.AfterFunc(stallTime, r.abort).Stop()
	return r.from.Read(b)
}

// prefetch starts the download of a file, unless it is stored or in progress.
func (m *Mirror) prefetch(ctx context.Context, c content) {
	if file, err := m.open(ctx, c); err == nil {
		file.Close()
	}
}

// isPlainRange reports whether r requests one range of a blob, with no precondition that may fail.
// The first byte alone does not count: the Hub's JavaScript client asks for it to learn the size of
// a file that it is about to download.
func isPlainRange(r *http.Request, c content) bool {
	spec, ifRange := r.Header.Get("Range"), r.Header.Get("If-Range")
	return r.Method == http.MethodGet && !c.manifest &&
		spec != "" && spec != "bytes=0-" && spec != "bytes=0-0" && !strings.Contains(spec, ",") &&
		(ifRange == "" || ifRange == c.etag) && r.Header.Get("If-Match") == "" && r.Header.Get("If-None-Match") == ""
}

// isSmallRange reports whether r requests too little of a file to wait for a whole download.
func (m *Mirror) isSmallRange(r *http.Request, d blobs.Digest, size int64) bool {
	want, ok := requestedRange(r, size)
	if !ok {
		return true // the origin rejects it
	}
	limit := size / rangeShare
	return size > small && want.length() <= limit &&
		(want.length() <= maxShortRange || m.ranges.add(d, 0)+want.length() <= limit)
}

// downloadServes reports whether a download in progress should serve r: the range is large, or the
// download reaches its end within rangeWait.
func (m *Mirror) downloadServes(r *http.Request, d blobs.Digest) bool {
	ctx, cancel := context.WithTimeout(r.Context(), rangeWait)
	defer cancel()
	file, err := m.store.Open(ctx, d)
	if err != nil {
		return false
	}
	defer file.Close()
	size, err := file.Size()
	if err != nil {
		return false
	}
	want, _ := requestedRange(r, size)
	return !m.isSmallRange(r, d, size) || file.Await(ctx, want.to-1) == nil
}

// returnedRange returns the range in a response and the size of the whole file. It returns false
// unless that is the range that r requests.
func returnedRange(r *http.Request, got *http.Response) (s span, size int64, ok bool) {
	_, err := fmt.Sscanf(got.Header.Get("Content-Range"), "bytes %d-%d/%d", &s.from, &s.to, &size)
	s.to++
	want, ok := requestedRange(r, size)
	return s, size, ok && err == nil && got.StatusCode == http.StatusPartialContent && s == want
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
