package delegated

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"os"
	"strconv"
	"time"

	"github.com/ipfs/boxo/routing/http/filters"
	"github.com/ipfs/boxo/routing/http/types"
	results "github.com/ipfs/boxo/routing/http/types/iter"
)

// resultInfo carries the outcome of a lookup from the router to the HTTP response, because the
// interface of boxo's server has no way to pass it. It is not safe for concurrent use.
type resultInfo struct {
	err     error
	results int
	expires time.Time // earliest expiry of any result; zero if some result has none
	// incomplete is set if the results so far are not known to be all.
	incomplete bool
	// The request's filters, which boxo's server applies to the results.
	addrs, protocols []string
}

// headerIncomplete marks a list of providers that may lack some. It is a trailer if the list is
// streamed.
const headerIncomplete = "Tapestry-Incomplete"

// add records one result and its expiry time.
func (info *resultInfo) add(expires time.Time) {
	info.results++
	if info.results == 1 || expires.Before(info.expires) {
		info.expires = expires
	}
}

// addRecord is like add, but ignores a record that the filters will remove.
func (info *resultInfo) addRecord(rec *types.PeerRecord, expires time.Time) {
	if len(info.addrs)+len(info.protocols) == 0 {
		info.add(expires)
		return
	}
	copied := *rec // The filters modify it.
	one := results.FromSlice([]results.Result[types.Record]{{Val: &copied}})
	if filters.ApplyFiltersToIter(one, info.addrs, info.protocols).Next() {
		info.add(expires)
	}
}

// fail records the error of the lookup, and returns a version of it that is safe to show to
// clients.
func (info *resultInfo) fail(err error) error {
	info.err = err
	return publicError(err)
}

type resultInfoKey struct{}

func resultInfoFrom(ctx context.Context) *resultInfo {
	if info, ok := ctx.Value(resultInfoKey{}).(*resultInfo); ok {
		return info
	}
	return new(resultInfo) // not called through withResultInfo: discard the outcome
}

// withResultInfo wraps h so that the status and headers of its responses reflect the resultInfo
// that the router fills in. malformed is the status for malformed requests.
func withResultInfo(h http.Handler, malformed int) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		query := r.URL.Query()
		info := &resultInfo{addrs: filters.ParseFilter(query.Get("filter-addrs")), protocols: filters.ParseFilter(query.Get("filter-protocols"))}
		h.ServeHTTP(&resultWriter{ResponseWriter: w, info: info, malformed: malformed}, r.WithContext(context.WithValue(r.Context(), resultInfoKey{}, info)))
		if info.incomplete && isStreamed(w.Header()) {
			w.Header().Set(http.TrailerPrefix+headerIncomplete, "true")
		}
	})
}

func isStreamed(header http.Header) bool { return header.Get("Content-Type") == typeNDJSON }

// resultWriter is a ResponseWriter that derives the status and caching headers from a resultInfo.
type resultWriter struct {
	http.ResponseWriter
	info        *resultInfo
	malformed   int // status to use instead of 400
	wroteHeader bool
}

func (w *resultWriter) WriteHeader(status int) {
	if w.wroteHeader {
		return
	}
	w.wroteHeader = true
	header := w.Header()
	if err := w.info.err; err != nil && status == http.StatusInternalServerError {
		var retry time.Duration
		status, retry = statusOf(err)
		setRetryAfter(header, retry)
	}
	if status == http.StatusBadRequest {
		status = w.malformed
	}
	switch {
	case status >= http.StatusBadRequest:
		header.Set("Cache-Control", "no-store")
		if header.Get("Content-Type") == "" {
			header.Set("Content-Type", "text/plain; charset=utf-8")
		}
	case w.info.results > 0:
		header.Set("Cache-Control", cacheControl(time.Until(w.info.expires)))
		if w.info.incomplete && !isStreamed(header) {
			header.Set(headerIncomplete, "true")
		}
	case header.Get("Etag") == "" && header.Get("Cache-Control") != "":
		header.Set("Cache-Control", cacheControl(2*emptyTTL))
	}
	w.ResponseWriter.WriteHeader(status)
}

func (w *resultWriter) Write(b []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	return w.ResponseWriter.Write(b)
}

// Flush implements http.Flusher.
func (w *resultWriter) Flush() {
	w.WriteHeader(http.StatusOK)
	if f, ok := w.ResponseWriter.(http.Flusher); ok {
		f.Flush()
	}
}

// Unwrap gives http.ResponseController access to the underlying writer.
func (w *resultWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// emptyTTL is how long an empty response stays fresh in caches. It may then be served stale for the
// same time again.
const emptyTTL = 15 * time.Second

// cacheControl returns the Cache-Control header for a response that expires after left. The fresh
// and stale periods together do not exceed left.
func cacheControl(left time.Duration) string {
	if left < time.Second {
		return "no-cache"
	}
	stale := min(left/2, 15*time.Second).Truncate(time.Second)
	return fmt.Sprintf("public, max-age=%d, stale-while-revalidate=%[2]d, stale-if-error=%[2]d", int((left-stale)/time.Second), int(stale/time.Second))
}

func setRetryAfter(header http.Header, after time.Duration) {
	if after > 0 {
		header.Set("Retry-After", strconv.Itoa(int(math.Ceil(after.Seconds()))))
	}
}

func isTimeout(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded)
}

// noStore keeps the response out of caches.
func noStore(w http.ResponseWriter) { w.Header().Set("Cache-Control", "no-store") }
