package files

import (
	"bytes"
	"compress/gzip"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sync/semaphore"
)

// The index of a Python package (PEP 503 and 691) links to files by absolute URLs, which would lead
// clients past the mirror. It is the only body that the mirror rewrites.

// maxIndex is the size in bytes up to which an index is rewritten.
const maxIndex = 64 << 20

var (
	// heldBytes limits the indexes in memory. Further ones pass through unchanged.
	heldBytes = semaphore.NewWeighted(4 * maxIndex)
	// rewriting is held during a rewrite, which needs the memory of two more copies.
	rewriting sync.Mutex
)

// indexLink matches an absolute link up to its path, or the start of one that is relative to the
// root.
var indexLink = regexp.MustCompile(`(href="|"url" *: *")((?:https?://[^/"\\]+)?/)[^/]`)

func wantsPythonIndex(r *http.Request, target *url.URL) bool {
	atPyPI := target.Host == "pypi.org" && strings.HasPrefix(target.Path, "/simple/")
	return r.Method == http.MethodGet && r.Header.Get("Range") == "" && (atPyPI || strings.Contains(r.Header.Get("Accept"), "application/vnd.pypi.simple"))
}

// indexWriter holds back an index until finish. It passes other responses through.
type indexWriter struct {
	http.ResponseWriter
	links links
	held  *bytes.Buffer // nil unless an index is being received
	began bool
	taken int64 // of heldBytes
}

// newIndexWriter also limits r to the content coding that it can read.
func newIndexWriter(w http.ResponseWriter, r *http.Request, l links) *indexWriter {
	if strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		r.Header.Set("Accept-Encoding", "gzip")
	} else {
		r.Header.Del("Accept-Encoding")
	}
	return &indexWriter{ResponseWriter: w, links: l}
}

// WriteHeader implements http.ResponseWriter.
func (w *indexWriter) WriteHeader(status int) {
	media := w.Header().Get("Content-Type")
	w.began = true
	if status == http.StatusOK && (strings.HasPrefix(media, "text/html") || strings.HasPrefix(media, "application/vnd.pypi.simple")) {
		w.held = new(bytes.Buffer)
		return
	}
	w.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (w *indexWriter) Write(p []byte) (int, error) {
	if !w.began {
		w.WriteHeader(http.StatusOK)
	}
	if w.held != nil && w.held.Len()+len(p) <= maxIndex && heldBytes.TryAcquire(int64(len(p))) {
		w.taken += int64(len(p))
		return w.held.Write(p)
	}
	if w.held != nil {
		w.send(w.held.Bytes())
	}
	return w.ResponseWriter.Write(p)
}

func (w *indexWriter) release() { heldBytes.Release(w.taken) }

func (w *indexWriter) send(body []byte) {
	w.held = nil
	w.ResponseWriter.WriteHeader(http.StatusOK)
	_, _ = w.ResponseWriter.Write(body) // The client has gone.
}

// finish sends the index. It stays as it is if it is incomplete or cannot be decoded.
func (w *indexWriter) finish() {
	if w.held == nil {
		return
	}
	h := w.Header()
	index, err := w.links.rewrite(w.held.Bytes(), h.Get("Content-Encoding"))
	if length := h.Get("Content-Length"); err != nil || (length != "" && length != strconv.Itoa(w.held.Len())) {
		w.send(w.held.Bytes())
		return
	}
	h.Del("Content-Encoding")
	h.Set("Content-Length", strconv.Itoa(len(index)))
	if tag := h.Get("Etag"); strings.HasPrefix(tag, `"`) {
		h.Set("Etag", "W/"+tag)
	}
	w.send(index)
}

// rewrite returns the decoded index with links to the mirror.
func (l links) rewrite(body []byte, coding string) ([]byte, error) {
	rewriting.Lock()
	defer rewriting.Unlock()
	index, err := decode(body, coding)
	return indexLink.ReplaceAllFunc(index, func(link []byte) []byte {
		parts := indexLink.FindSubmatch(link)
		return slices.Concat(parts[1], []byte(l.atMirror(string(parts[2]))), link[len(parts[1])+len(parts[2]):])
	}), err
}

func decode(body []byte, coding string) ([]byte, error) {
	if coding == "" {
		return body, nil
	}
	r, err := gzip.NewReader(bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	return io.ReadAll(http.MaxBytesReader(nil, r, maxIndex))
}
