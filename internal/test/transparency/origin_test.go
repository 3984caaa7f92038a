//go:build long

package transparency

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// The servers, besides the indexes of pip_test.go. Only company has accounts.
const (
	company = "company.example"
	public  = "public.example"
	cdn     = "cdn.example"   // not listed, but the target of redirects
	relay   = "relay.example" // listed, and redirects once more
	team    = "team"          // not listed
)

// A file is a resource with its habits.
type file struct {
	Host, Path   string
	Size         int
	Validator    string // etag, nginx (an entity tag of size and date), weak, date, or none
	CacheControl string
	Vary         bool // the content depends on Accept
	Personal     bool // the content depends on the account
	Cookie       bool
	Chunked      bool
	Gzip         bool
	Index        bool   // a page that links to an archive of public
	Redirect     string // the host that has the content
	Relayed      bool   // the redirect leads there through relay
	Signed       bool   // its target has a signature
	Versioned    bool   // its target names the version and never expires, and CacheControl is that of the redirect
	Manifest     bool   // JSON with relative links
	RefusesHead  bool
	FirstByte    time.Duration
	Transfer     time.Duration // of the body
}

func (f *file) url() string { return "http://" + f.Host + f.Path }

// isDocument reports whether the client may need the target of the file's redirect.
func (f *file) isDocument() bool { return f.Redirect != "" && (f.Index || (f.Manifest && !f.Signed)) }

func (f *file) says(directive string) bool { return strings.Contains(f.CacheControl, directive) }

// A state is what the origins serve from some time on.
type state struct {
	since    time.Time
	modified map[*file]time.Time // which identifies the version
	gone     map[*file]bool
	status   map[*file]int // of the files that are refused to everyone
	revoked  string        // an account
}

// An outage is how all origins fail.
type outage string

const (
	working     outage = ""
	refusing    outage = "refusing connections"
	unavailable outage = "503"
	hanging     outage = "hanging"
	cutting     outage = "ending each body halfway"
	backendDown outage = "hanging behind a working home page"
)

// origins are all servers.
type origins struct {
	files   []*file
	indexes []*index
	// refusal is the status of company for a client without an account. With 200, it gets a copy of
	// its own.
	refusal int

	mu     sync.Mutex
	states []state // the last is the current one
	outage outage
	sent   map[string]int  // bytes of bodies for the mirrors, by path
	seen   map[access]bool // the credentials that have arrived
}

type access struct {
	host, account string
	viaMirror     bool
}

func (o *origins) snapshot() ([]state, outage) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.states, o.outage
}

func (o *origins) update(change func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	change()
}

func (o *origins) fileAt(path string) *file {
	path, _, _ = strings.Cut(path, "@")
	if i := slices.IndexFunc(o.files, func(f *file) bool { return f.Path == path }); i >= 0 {
		return o.files[i]
	}
	return &file{}
}

// dialer returns the function that connects to the origins through l.
func (o *origins) dialer(l *listener) func(ctx context.Context, _, _ string) (net.Conn, error) {
	return func(ctx context.Context, _, _ string) (net.Conn, error) {
		if _, outage := o.snapshot(); outage == refusing {
			return nil, errors.New("connection refused")
		}
		return l.dial(ctx)
	}
}

// handler returns the origins as the mirrors or the clients see them, with their delays and
// outages.
func (o *origins) handler(viaMirror bool) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.Host, indexDomain) {
			o.serveIndex(w, r, viaMirror)
			return
		}
		states, outage := o.snapshot()
		if account := accountOf(r.Header); account != "" {
			o.update(func() { o.seen[access{r.Host, account, viaMirror}] = true })
		}
		f := o.fileAt(r.URL.Path)
		switch {
		case outage == refusing:
			panic(http.ErrAbortHandler)
		case outage == unavailable:
			http.Error(w, "maintenance", http.StatusServiceUnavailable)
		case outage == hanging, outage == backendDown && r.URL.Path != "/":
			<-r.Context().Done()
		case r.Host != f.Host || sleep(r.Context(), f.FirstByte):
			paced := &pacedWriter{ResponseWriter: w, ctx: r.Context(), file: f, cuts: outage == cutting, count: func(n int) {
				if viaMirror {
					o.update(func() { o.sent[f.Path] += n })
				}
			}}
			o.respond(paced, r, states[len(states)-1])
		}
	})
}

// respond responds at once, as the origins do in state s.
func (o *origins) respond(w http.ResponseWriter, r *http.Request, s state) {
	f, account := o.fileAt(r.URL.Path), accountOf(r.Header)
	w.Header().Set("Date", time.Now().UTC().Format(http.TimeFormat))
	switch {
	case s.status[f] != 0:
		w.WriteHeader(s.status[f])
	case f.Path == "" || s.gone[f] || (r.Host != f.Host && r.Host != f.Redirect && r.Host != relay):
		w.WriteHeader(http.StatusNotFound)
	case r.Host == company && account == "" && o.refusal != http.StatusOK:
		w.WriteHeader(o.refusal)
	case r.Host == company && account != "" && account == s.revoked:
		w.WriteHeader(http.StatusUnauthorized)
	case r.Host != f.Redirect && f.Redirect != "":
		f.redirect(w, r, s.modified[f])
	case r.Method == http.MethodHead && f.RefusesHead:
		w.WriteHeader(http.StatusForbidden)
	case r.Method == http.MethodPost:
		w.WriteHeader(http.StatusNoContent)
	default:
		f.send(w, r, s.modified[f])
	}
}

// redirect sends the client to the next host. Each step has a lifetime of its own.
func (f *file) redirect(w http.ResponseWriter, r *http.Request, modified time.Time) {
	next := url.URL{Scheme: "http", Host: f.Redirect, Path: r.URL.Path}
	if r.Host == relay {
		w.Header().Set("Cache-Control", "max-age=5")
	} else if f.Versioned {
		w.Header().Set("Cache-Control", f.CacheControl)
		next.Path += fmt.Sprint("@", modified.Unix())
	}
	if f.Relayed && r.Host != relay {
		next.Host = relay
	} else if f.Signed {
		next.RawQuery = fmt.Sprint("sig=", time.Now().UnixNano())
	}
	w.Header().Set("Location", next.String())
	w.WriteHeader(http.StatusFound)
}

const archive = "http://" + public + "/archive.whl"

func (f *file) send(w http.ResponseWriter, r *http.Request, modified time.Time) {
	cacheControl := f.CacheControl
	if _, version, ok := strings.Cut(r.URL.Path, "@"); ok {
		seconds, _ := strconv.ParseInt(version, 10, 64)
		modified, cacheControl = time.Unix(seconds, 0), "public, max-age=31536000, immutable"
	}
	h, label := w.Header(), fmt.Sprint(f.Path, modified.Unix())
	if f.Vary {
		h.Add("Vary", "Accept")
		label += r.Header.Get("Accept")
	}
	shape := label
	if f.Personal {
		label += accountOf(r.Header)
	}
	line := fmt.Sprintf("%x", sha256.Sum256([]byte(label)))
	h.Set("Content-Type", "application/octet-stream")
	if f.Manifest {
		h.Set("Content-Type", "application/json")
	}
	if f.Index {
		line = `<a href="` + archive + `">` + line + "</a>"
		h.Set("Content-Type", "text/html")
	}
	body := bytes.Repeat([]byte(line), (f.Size+len(line)-1)/len(line))
	switch f.Validator {
	case "etag":
		h.Set("Etag", fmt.Sprintf(`"%x"`, sha256.Sum256([]byte(label))))
	case "nginx":
		h.Set("Etag", fmt.Sprintf(`"%x"`, sha256.Sum256([]byte(shape))))
	case "weak":
		h.Set("Etag", fmt.Sprintf(`W/"%x"`, sha256.Sum256([]byte(label))))
	case "none":
		modified = time.Time{}
	}
	if f.Gzip && r.Header.Get("Accept-Encoding") == "gzip" && r.Header.Get("Range") == "" {
		body = store(body)
		h.Add("Vary", "Accept-Encoding")
		h.Set("Content-Encoding", "gzip")
		if tag := h.Get("Etag"); strings.HasPrefix(tag, `"`) {
			h.Set("Etag", "W/"+tag)
		}
	}
	if f.Cookie {
		h.Set("Set-Cookie", "session=of-"+accountOf(r.Header))
	}
	h.Set("Cache-Control", cacheControl)
	h.Set("Content-Length", strconv.Itoa(len(body)))
	http.ServeContent(w, r, "", modified, bytes.NewReader(body))
}

// store returns data in the format of gzip, at about the same size.
func store(data []byte) []byte {
	var b bytes.Buffer
	w, _ := gzip.NewWriterLevel(&b, gzip.NoCompression)
	w.Write(data)
	w.Close()
	return b.Bytes()
}

// pacedWriter spreads a body over the file's time of transfer.
type pacedWriter struct {
	http.ResponseWriter
	ctx   context.Context
	file  *file
	count func(int)
	cuts  bool
	sent  int
}

// WriteHeader implements http.ResponseWriter.
func (w *pacedWriter) WriteHeader(status int) {
	if w.file.Chunked {
		w.Header().Del("Content-Length")
	}
	w.ResponseWriter.WriteHeader(status)
	http.NewResponseController(w.ResponseWriter).Flush()
}

// Write implements http.ResponseWriter.
func (w *pacedWriter) Write(p []byte) (int, error) {
	size := max(w.file.Size, 100)
	for part := range slices.Chunk(p, size/20) {
		if !sleep(w.ctx, w.file.Transfer*time.Duration(len(part))/time.Duration(size)) {
			return 0, w.ctx.Err()
		}
		w.sent += len(part)
		if w.cuts && w.sent > size/2 {
			panic(http.ErrAbortHandler)
		}
		w.ResponseWriter.Write(part)
		if err := http.NewResponseController(w.ResponseWriter).Flush(); err != nil {
			return 0, err
		}
		w.count(len(part))
	}
	return len(p), nil
}

func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d): // bubble: that of the test
		return true
	case <-ctx.Done():
		return false
	}
}

// accountOf returns the account of any kind of credential.
func accountOf(h http.Header) string {
	if user, _, ok := (&http.Request{Header: h}).BasicAuth(); ok {
		return user
	}
	return strings.TrimPrefix(h.Get("Authorization"), "Bearer ") + h.Get("Private-Token")
}
