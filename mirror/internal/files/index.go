package files

import (
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// An index links to archives by absolute URLs, which would lead clients past the mirror. Indexes
// are the only bodies that the mirror rewrites.

// maxLink is the number of bytes up to which a link is certain to be rewritten.
const maxLink = 2 << 10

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

// indexWriter rewrites an index as it arrives. It passes other responses through.
type indexWriter struct {
	http.ResponseWriter
	format *format
	links  links
	base   string // of the links to the mirror
	began  bool

	// These are zero unless an index is being rewritten.
	arriving *io.PipeWriter
	done     chan error
	missing  int64 // bytes of its Content-Length, if it has one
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
	h := w.Header()
	coding := h.Get("Content-Encoding")
	isIndex := status == http.StatusOK && w.format.media.MatchString(h.Get("Content-Type"))
	if !isIndex || (coding != "" && coding != "gzip") {
		w.ResponseWriter.WriteHeader(status)
		return
	}
	w.missing, _ = strconv.ParseInt(h.Get("Content-Length"), 10, 64)
	h.Del("Content-Length")
	if tag := h.Get("Etag"); strings.HasPrefix(tag, `"`) {
		h.Set("Etag", "W/"+tag)
	}
	w.ResponseWriter.WriteHeader(status)
	from, to := io.Pipe()
	w.arriving, w.done = to, make(chan error, 1)
	go func() {
		err := w.recode(from, coding)
		from.CloseWithError(err)
		w.done <- err
	}()
}

// Write implements http.ResponseWriter.
func (w *indexWriter) Write(p []byte) (int, error) {
	if !w.began {
		w.WriteHeader(http.StatusOK)
	}
	if w.arriving == nil {
		defer w.Flush() // A slow body would wait in the server's buffer.
		return w.ResponseWriter.Write(p)
	}
	w.missing -= int64(len(p))
	return w.arriving.Write(p)
}

// Flush implements http.Flusher. An index is flushed as it is rewritten.
func (w *indexWriter) Flush() {
	if w.arriving == nil {
		_ = http.NewResponseController(w.ResponseWriter).Flush() // The client's absence shows in Write.
	}
}

// finish waits for the end of the index. It aborts the response if that is incomplete or cannot be
// decoded, because no length tells the client.
func (w *indexWriter) finish() {
	if w.arriving == nil {
		return
	}
	w.arriving.Close()
	if err := <-w.done; err != nil || w.missing > 0 {
		panic(http.ErrAbortHandler)
	}
}

// recode sends the rewritten index in its coding. Whenever it has to wait for more, the client gets
// what there is. With gzip that is at least an empty block, although the decoder may have nothing
// yet.
func (w *indexWriter) recode(index io.Reader, coding string) error {
	flusher := http.NewResponseController(w.ResponseWriter)
	if coding == "" {
		return w.rewrite(w.ResponseWriter, flushingReader{index, flusher.Flush})
	}
	// The client is near, so compressing would only take time.
	encoded, _ := gzip.NewWriterLevel(w.ResponseWriter, gzip.NoCompression)
	flush := func() error { return errors.Join(encoded.Flush(), flusher.Flush()) }
	decoded, err := gzip.NewReader(flushingReader{index, flush})
	if err != nil {
		return err
	}
	if err := w.rewrite(encoded, decoded); err != nil {
		return err
	}
	return encoded.Close()
}

// A flushingReader calls flush before each read.
type flushingReader struct {
	io.Reader
	flush func() error
}

// Read implements io.Reader.
func (r flushingReader) Read(p []byte) (int, error) {
	_ = r.flush() // The client's absence shows in Write.
	return r.Reader.Read(p)
}

// rewrite copies an index with links to the mirror. It holds back only the bytes that may begin a
// link.
func (w *indexWriter) rewrite(to io.Writer, index io.Reader) error {
	held := make([]byte, 0, 32*maxLink)
	for {
		n, err := index.Read(held[len(held):cap(held)])
		held = held[:len(held)+n]
		end := len(held)
		if err == nil { // No link contains these characters.
			end = max(bytes.LastIndexAny(held, "\n>}")+1, len(held)-maxLink)
		}
		text, used := w.replaceLinks(held, end)
		held = append(held[:0], held[used:]...)
		if _, gone := to.Write(text); gone != nil {
			return gone
		}
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// replaceLinks rewrites text up to an offset, or to the end of a link that spans it. It returns how
// many bytes that has used.
func (w *indexWriter) replaceLinks(text []byte, end int) (rewritten []byte, used int) {
	for _, match := range w.format.link.FindAllSubmatchIndex(text, -1) {
		if match[0] >= end {
			break
		}
		from, to := match[4], match[5]
		link := w.links.atMirror(string(text[from:to]))
		if w.format.absolute && strings.HasPrefix(link, "/") {
			link = w.base + link
		}
		rewritten = append(append(rewritten, text[used:from]...), link...)
		used = to
	}
	end = max(end, used)
	return append(rewritten, text[used:end]...), end
}
