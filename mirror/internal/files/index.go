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

// An index links to archives by absolute URLs, which would lead clients past the mirror. Indexes
// are the only bodies that the mirror rewrites.

// maxIndex is the size in bytes up to which an index is rewritten.
const maxIndex = 64 << 20

var (
	// heldBytes limits the indexes in memory. Further ones pass through unchanged.
	heldBytes = semaphore.NewWeighted(4 * maxIndex)
	// rewriting is held during a rewrite, which needs the memory of two more copies.
	rewriting sync.Mutex
)

// A format is a kind of index.
type format struct {
	// request matches the host and path, Accept and User-Agent of a request for it, one per line.
	request *regexp.Regexp
	media   *regexp.Regexp // of the response
	// link has two groups: what precedes a link, and the link up to the first slash of its path.
	link     *regexp.Regexp
	absolute bool // its clients resolve no relative links
}

var re = regexp.MustCompile

// npm itself is left out. It replaces the host of its registry, and its lock file would name the
// mirror.
var formats = []format{
	{re(`^pypi\.org/simple/|\n.*application/vnd\.pypi\.simple.*\n`), re(`^text/html|^application/vnd\.pypi\.simple`), re(`(href="|"url" *: *")((?:https?://[^/"\\]+)?/)[^/]`), false},
	{re(`\n.*application/vnd\.npm\.install.*\n|\n(pnpm/|yarn/|got ).*$`), re(`json`), re(`("tarball" *: *")(https?://[^/"\\]+/)`), true},
	{re(`^.*/config\.json\n.*\ncargo[ /]`), re(``), re(`("dl" *: *")(https?://[^/"\\]+/?)`), true},
	{re(`^.*/index\.yaml\n.*\nHelm/`), re(``), re(`(- ["']?)((?:https?://[^/\s]+)?/)[^/\s]\S*\.tgz`), true},
}

// formatFor returns the format of the index that r asks for, or nil.
func formatFor(r *http.Request, target *url.URL) *format {
	request := target.Host + target.EscapedPath() + "\n" + r.Header.Get("Accept") + "\n" + r.UserAgent()
	i := slices.IndexFunc(formats, func(f format) bool { return f.request.MatchString(request) })
	if i < 0 || r.Method != http.MethodGet || r.Header.Get("Range") != "" || strings.HasPrefix(r.UserAgent(), "npm/") {
		return nil
	}
	return &formats[i]
}

// indexWriter holds back an index until finish. It passes other responses through.
type indexWriter struct {
	http.ResponseWriter
	format *format
	links  links
	base   string        // of the links to the mirror
	held   *bytes.Buffer // nil unless an index is being received
	began  bool
	taken  int64 // of heldBytes
}

// newIndexWriter also limits r to the content coding that it can read.
func newIndexWriter(w http.ResponseWriter, r *http.Request, f *format, l links) *indexWriter {
	if strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		r.Header.Set("Accept-Encoding", "gzip")
	} else {
		r.Header.Del("Accept-Encoding")
	}
	index := &indexWriter{ResponseWriter: w, format: f, links: l}
	if index.base = "http://" + r.Host; r.TLS != nil {
		index.base = "https://" + r.Host
	}
	return index
}

// WriteHeader implements http.ResponseWriter.
func (w *indexWriter) WriteHeader(status int) {
	w.began = true
	if status == http.StatusOK && w.format.media.MatchString(w.Header().Get("Content-Type")) {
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
	index, err := w.rewrite(w.held.Bytes(), h.Get("Content-Encoding"))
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
func (w *indexWriter) rewrite(body []byte, coding string) ([]byte, error) {
	rewriting.Lock()
	defer rewriting.Unlock()
	index, err := decode(body, coding)
	return w.format.link.ReplaceAllFunc(index, func(link []byte) []byte {
		parts := w.format.link.FindSubmatch(link)
		to := w.links.atMirror(string(parts[2]))
		if w.format.absolute && strings.HasPrefix(to, "/") {
			to = w.base + to
		}
		return slices.Concat(parts[1], []byte(to), link[len(parts[1])+len(parts[2]):])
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
