package mirror_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror"
)

// A webFile is a resource of a web server, with its habits.
type webFile struct {
	size         int
	validator    string // etag, weak, date, or none
	cacheControl string
	vary         string // the request header that selects the content
	secret       string // the header with the credential that it wants
	head         int    // the status for HEAD, if it refuses that
	cookie       bool
	chunked      bool
	compresses   bool // it claims to, which weakens its entity tag
	noRanges     bool
	redirect     string // the host that has the content
	rotates      bool   // every second redirect leads to another one
	age          int    // seconds in a cache before it

	gone     bool
	password string
	changes  []time.Time // when each version has appeared
}

// web is the origin of requests by URL: an http.RoundTripper for the mirrors.
type web struct {
	mu       sync.Mutex
	files    map[string]*webFile // by request URI
	down     bool
	latency  time.Duration
	rate     int                 // bytes per second and response; 0: no limit
	before   func(*http.Request) // may change the files
	sent     int                 // bytes that were read
	requests []*http.Request
}

func newWeb() *web { return &web{files: map[string]*webFile{}} }

func (o *web) set(change func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	change()
}

func (o *web) add(uri string, f webFile) *webFile {
	f.changes = []time.Time{time.Now().Add(-time.Hour)}
	o.set(func() { o.files[uri] = &f })
	return &f
}

// content returns one version of a file, as a request selects it.
func (f *webFile) content(uri string, version int, request http.Header) []byte {
	label := fmt.Sprintln(uri, version, strings.TrimSuffix(request.Get(f.vary), " tapestry-mirror"))
	return bytes.Repeat([]byte(digestOf([]byte(label))), f.size/71+1)[:f.size]
}

func (f *webFile) admits(request http.Header) bool {
	return f.secret == "" || request.Get(f.secret) == f.password
}

// answer is what the origin responds with. The caller holds o.mu.
func (o *web) answer(w http.ResponseWriter, r *http.Request) {
	uri := r.URL.RequestURI()
	if r.URL.Hostname() != "files.example" {
		uri, _, _ = strings.Cut(uri, "?sig=")
	}
	f := o.files[uri]
	switch {
	case f == nil || f.gone:
		http.Error(w, "no such file", http.StatusNotFound)
	case r.Method == http.MethodHead && f.head != 0:
		w.WriteHeader(f.head)
	case r.URL.Host != "files.example":
		f.send(w, r, uri)
	case !f.admits(r.Header):
		http.Error(w, "who are you?", http.StatusUnauthorized)
	case r.Method == http.MethodPost:
		f.changes = append(f.changes, time.Now())
		io.Copy(w, r.Body)
	case f.redirect != "":
		host := f.redirect
		if f.rotates && len(o.requests)/2%2 == 0 {
			host = "cdn2.example"
		}
		http.Redirect(w, r, fmt.Sprintf("https://%s%s?sig=%d", host, uri, len(o.requests)), http.StatusFound)
	default:
		f.send(w, r, uri)
	}
}

func (f *webFile) send(w http.ResponseWriter, r *http.Request, uri string) {
	h, version := w.Header(), len(f.changes)-1
	var modified time.Time
	switch f.validator {
	case "etag":
		h.Set("Etag", fmt.Sprintf(`"%d"`, version)) // the same for all files and variants
	case "weak":
		h.Set("Etag", fmt.Sprintf(`W/"%d"`, version/2))
	case "date":
		modified = f.changes[version]
	}
	h.Set("Date", time.Now().UTC().Format(http.TimeFormat))
	h.Set("Content-Type", "application/x-test")
	h.Set("Cache-Control", f.cacheControl)
	h.Set("Vary", f.vary)
	h.Set("Age", strconv.Itoa(f.age))
	if f.vary == "Accept-Encoding" {
		h.Set("Content-Encoding", r.Header.Get(f.vary))
	}
	if r.Header.Get("Accept-Encoding") != "" && f.compresses {
		h.Set("Content-Encoding", "gzip")
		h.Set("Etag", "W/"+h.Get("Etag"))
	}
	if f.cookie {
		h.Set("Set-Cookie", "client="+r.UserAgent()[:1]+"; Path=/; Domain=example")
	}
	if f.noRanges {
		r = r.Clone(r.Context())
		r.Header.Del("Range")
	}
	h.Set("Content-Length", strconv.Itoa(f.size))
	http.ServeContent(w, r, "", modified, bytes.NewReader(f.content(uri, version, r.Header)))
	if f.chunked {
		h.Set("Test-Chunked", "true")
	}
}

// RoundTrip implements http.RoundTripper.
func (o *web) RoundTrip(r *http.Request) (*http.Response, error) {
	o.mu.Lock()
	o.requests = append(o.requests, r)
	if o.before != nil {
		o.before(r)
	}
	w, down, latency := httptest.NewRecorder(), o.down, o.latency
	if !down {
		o.answer(w, r)
	}
	o.mu.Unlock()
	if err := sleep(r, latency); err != nil || down {
		return nil, errors.Join(err, errors.New("no route to host"))
	}
	resp := w.Result()
	if w.Header().Get("Test-Chunked") != "" {
		resp.ContentLength, resp.TransferEncoding = -1, []string{"chunked"}
		resp.Header.Del("Content-Length")
	}
	resp.Request, resp.Body = r, io.NopCloser(&webBody{w.Body, o, r})
	if r.Method == http.MethodHead {
		resp.Body = http.NoBody
	}
	return resp, nil
}

type webBody struct {
	io.Reader
	of      *web
	request *http.Request
}

func (b *webBody) Read(p []byte) (int, error) {
	n, err := b.Reader.Read(p[:min(len(p), 32<<10)])
	b.of.set(func() { b.of.sent += n })
	if b.of.rate > 0 {
		if err := sleep(b.request, time.Duration(n)*time.Second/time.Duration(b.of.rate)); err != nil {
			return iotest.ErrReader(err).Read(p)
		}
	}
	return n, err
}

// webCluster returns the machines of a private overlay whose mirrors list files.example.
func webCluster(t *testing.T, count int, o *web, change ...func(*mirror.Config)) []*machine {
	return cluster(t, count, nil, func(_ int, cfg *mirror.Config) {
		cfg.Transport, cfg.Private, cfg.Origins = o, true, []string{"files.example", "listed.example"}
		for _, f := range change {
			f(cfg)
		}
	})
}

const webPrefix = "/https/files.example"

// fetch requests a URI of files.example. A response that is cut off has the status 0.
func (m *machine) fetch(method, uri string, header http.Header) (w *httptest.ResponseRecorder) {
	r := httptest.NewRequest(method, webPrefix+uri, nil)
	if method == http.MethodPost {
		r = httptest.NewRequest(method, webPrefix+uri, strings.NewReader("posted"))
	}
	if header != nil {
		r.Header = header.Clone()
	}
	w = httptest.NewRecorder()
	defer func() {
		length := w.Header().Get("Content-Length")
		short := method != http.MethodHead && length != "" && length != strconv.Itoa(w.Body.Len()) && w.Code < 300
		if p := recover(); p == http.ErrAbortHandler || short {
			w.Code = 0
		} else if p != nil {
			panic(p)
		}
	}()
	m.ServeHTTP(w, r)
	return w
}
