package files

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"errors"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/net/html"

	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

// An index links to archives by absolute URLs, which would lead clients past the mirror. Indexes
// are the only bodies that the mirror rewrites.

// These are the numbers of bytes up to which a link in JSON or YAML, and a tag with one in HTML,
// are certain to be rewritten.
const (
	maxLink = 2 << 10
	maxTag  = 64 << 10
)

// A format is a kind of index.
type format struct {
	// request matches the host and path, Accept and User-Agent of a request for it, one per line.
	request *regexp.Regexp
	media   *regexp.Regexp // of the response
	// link has two groups: what precedes a link, and the link up to the first slash of its path.
	link     *regexp.Regexp
	mark     string // what a line with a link contains, which is much faster to find
	absolute bool   // its clients resolve no relative links
}

var re = regexp.MustCompile

// slash matches a slash, also as JSON may escape it, and server what precedes the path of a link.
const (
	slash  = `(?:\\?/|\\u002[fF])`
	server = `(?:(?i:https?):)?` + slash + slash + `[^/"'\\\s?#]+`
)

var unescapeSlashes = strings.NewReplacer(`\/`, "/", `\u002f`, "/", `\u002F`, "/")

// npm itself is left out. It replaces the host of its registry, and its lock file would name the
// mirror.
var formats = []format{
	{re(`^pypi\.org/simple/|\n.*application/vnd\.pypi\.simple.*\n|\ntext/html.*\n(uv|pip)/`), re(`(?i)^text/html|^application/vnd\.pypi\.simple`), re(`("url" *: *")((?:` + server + `)?` + slash + `)`), `"url"`, false},
	{re(`\n.*application/vnd\.npm\.install.*\n|\n(pnpm/|yarn/|got ).*$`), re(`json`), re(`("tarball" *: *")(` + server + slash + `)`), `"tarball"`, true},
	{re(`^.*/config\.json\n.*\ncargo[ /]`), re(``), re(`("dl" *: *")(` + server + slash + `?)`), `"dl"`, true},
	{re(`^.*/index\.yaml\n.*\nHelm/`), re(``), re(`(- +|["'\[]|, )((?:` + server + `)?` + slash + `)[^/\s"'][^\s"',]*\.tgz`), ".tgz", true},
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
	format   *format
	links    links
	base     string // of the links to the mirror
	began    bool
	isHTML   bool
	document *url.URL // from the base element, if there is one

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
	return &indexWriter{ResponseWriter: w, format: f, links: l, base: origin.MirrorURL(r)}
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
	w.isHTML = w.format == &formats[0] && strings.Contains(strings.ToLower(h.Get("Content-Type")), "html")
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
	held := make([]byte, 0, maxTag)
	for {
		n, err := index.Read(held[len(held):cap(held)])
		held = held[:len(held)+n]
		replace := w.replaceLinks
		if w.isHTML {
			replace = w.replaceTags
		}
		text, used := replace(held, err == nil)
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

// replaceLinks rewrites JSON or YAML, and returns how many bytes it has used. If more follows, it
// leaves those that may begin a link.
func (w *indexWriter) replaceLinks(text []byte, more bool) (rewritten []byte, used int) {
	end := len(text)
	if more { // No link contains these characters.
		end = max(bytes.LastIndexAny(text, "\n>}")+1, len(text)-maxLink)
	}
	next, mark := 0, []byte(w.format.mark)
	for line := range bytes.Lines(text) {
		start := next
		next += len(line)
		if !bytes.Contains(line, mark) {
			continue
		}
		for _, match := range w.format.link.FindAllSubmatchIndex(line, -1) {
			if start+match[0] >= end {
				break
			}
			from, to := start+match[4], start+match[5]
			link := w.links.atMirror(unescapeSlashes.Replace(string(text[from:to])))
			if w.format.absolute && strings.HasPrefix(link, "/") {
				link = w.base + link
			}
			rewritten = append(append(rewritten, text[used:from]...), link...)
			used = to
		}
	}
	end = max(end, used)
	return append(rewritten, text[used:end]...), end
}

// replaceTags is like replaceLinks for HTML. Each part has its own tokenizer, because one for all
// would hold back text until the next tag.
func (w *indexWriter) replaceTags(text []byte, more bool) (rewritten []byte, used int) {
	tokens := html.NewTokenizer(bytes.NewReader(text))
	for used < len(text) {
		kind := tokens.Next()
		raw := text[used:][:len(tokens.Raw())]
		if kind == html.ErrorToken { // The text ends within a tag.
			raw = text[used:]
		}
		if more && used+len(raw) == len(text) && len(raw) < maxTag && kind != html.StartTagToken {
			if kind == html.TextToken { // Its last bytes may begin a tag.
				raw = bytes.TrimRight(raw, "</")
				return append(rewritten, raw...), used + len(raw)
			}
			break
		}
		used += len(raw)
		tag := tokens.Token()
		if kind != html.StartTagToken || (tag.Data != "script" && tag.Data != "style") {
			tokens.NextIsNotRawText() // Unlike a browser, pip finds links in noscript, and after <script/>.
		}
		if link := w.mirroredHref(tag); link != "" {
			if at := hrefValue.FindSubmatchIndex(raw); at != nil {
				raw = slices.Concat(raw[:at[2]], []byte(`"`+html.EscapeString(link)+`"`), raw[at[3]:])
			}
		}
		rewritten = append(rewritten, raw...)
	}
	return rewritten, used
}

// rooted matches a link that is not relative to the page's directory, up to the start of its path.
var rooted = re(`^(?:` + server + `/?|/)`)

// hrefValue matches a tag up to the value of its link, whose position the tokenizer does not tell.
var hrefValue = re(`^<(?:[^"']|"[^"]*"|'[^']*'|')*?(?:[\s/]|"[^"]*"|'[^']*')(?i:href)\s*=\s*("[^"]*"|'[^']*'|[^\s>]*)`)

// mirroredHref returns what replaces the link of a tag, or "" if nothing does.
func (w *indexWriter) mirroredHref(tag html.Token) string {
	i := slices.IndexFunc(tag.Attr, func(a html.Attribute) bool { return a.Key == "href" })
	if i < 0 {
		return ""
	}
	link := strings.TrimSpace(tag.Attr[i].Val)
	start := rooted.FindString(link)
	resolved, err := cmp.Or(w.document, w.links.base).Parse(start)
	if start == "" || err != nil {
		return ""
	}
	mirrored := w.links.atMirror(resolved.String())
	if tag.Data == "base" && w.document == nil {
		w.document = resolved
		if strings.HasPrefix(mirrored, "/") { // uv accepts only an absolute base.
			mirrored = w.base + mirrored
		}
	}
	if mirrored == start {
		return ""
	}
	return mirrored + link[len(start):]
}
