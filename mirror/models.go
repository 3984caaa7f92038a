package mirror

import (
	"bytes"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/blobs"
)

// modelsPath is where the clients of a hub for models find the mirror: HF_ENDPOINT=http://HOST/hf.
const modelsPath = "/hf"

// modelFile is the path of a file in a model, dataset or space.
var modelFile = regexp.MustCompile(`^/(?:datasets/|spaces/)?[^/]+(?:/[^/]+)?/resolve/[^/]+/.+$`)

// maxQuestion is the largest question that goes through, in bytes: a list of paths.
const maxQuestion = 1 << 20

// serveModels answers the clients of the Hugging Face Hub. Large files are known by their SHA-256,
// which the hub says. All else is what the hub answers.
func (m *Mirror) serveModels(w http.ResponseWriter, r *http.Request) {
	path, ok := strings.CutPrefix(r.URL.EscapedPath(), modelsPath)
	if !ok || !strings.HasPrefix(path, "/") { // else it would be a part of the hub's name
		http.NotFound(w, r)
		return
	}
	if !m.mayAsk(m.hub.Host) {
		http.Error(w, "this mirror may not ask "+m.hub.Host, http.StatusForbidden)
		return
	}
	q := question{method: r.Method, at: m.hub.String() + path, header: authorizationOf(r)}
	if r.URL.RawQuery != "" {
		q.at += "?" + r.URL.RawQuery
	}
	if xetTokenAPI.MatchString(path) && r.Method != http.MethodPost {
		m.serveXetToken(w, r, q)
		return
	}
	if modelFile.MatchString(path) && r.Method != http.MethodPost {
		m.serveModelFile(w, r, q)
		return
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxQuestion))
	if err != nil {
		http.Error(w, err.Error(), http.StatusRequestEntityTooLarge)
		return
	}
	if q.body = body; len(body) > 0 {
		q.header.Set("Content-Type", r.Header.Get("Content-Type"))
	}
	said, err := m.consult(r.Context(), q)
	if err != nil {
		m.refuse(w, r, m.hub.Host, err)
		return
	}
	passHeaders(w.Header(), said.Header)
	if repositoryAPI.MatchString(path) {
		// Stored responses, and those of other machines, are unmodified, so this happens on every use.
		var changed bool
		if said.Body, changed = withoutXetHashes(said.Body); changed || r.Method == http.MethodHead {
			w.Header().Del("Content-Length")
			w.Header().Del("Etag")
		}
	}
	if next := w.Header().Get("Link"); next != "" { // of a long list
		w.Header().Set("Link", strings.ReplaceAll(next, m.hub.String(), "http://"+r.Host+modelsPath))
	}
	w.WriteHeader(said.Status)
	w.Write(said.Body)
}

// serveModelFile sends a file of a model.
func (m *Mirror) serveModelFile(w http.ResponseWriter, r *http.Request, q question) {
	about := q
	about.method, about.redirects = http.MethodHead, true
	said, err := m.consult(r.Context(), about)
	if err != nil {
		m.refuse(w, r, m.hub.Host, err)
		return
	}
	for _, name := range []string{"X-Repo-Commit", "X-Linked-Etag", "X-Linked-Size"} {
		if value := said.Header.Get(name); value != "" {
			w.Header().Set(name, value)
		}
	}
	etag := said.Header.Get("X-Linked-Etag")
	if d, err := blobs.ParseDigest(strings.Trim(etag, `"`)); err == nil {
		if size := said.Header.Get("X-Linked-Size"); r.Method == http.MethodHead && size != "" { // clients ask so for files that they have
			w.Header().Set("Etag", etag)
			w.Header().Set("Content-Length", size)
			w.Header().Set("Accept-Ranges", "bytes")
			return
		}
		c := content{digest: d, client: client{repository: repository{host: m.hub.Host}}, origin: q.at, header: q.header, etag: etag}
		c.size, _ = strconv.ParseInt(said.Header.Get("X-Linked-Size"), 10, 64) // 0 if it is missing
		b := m.blob(c)
		m.setShards(&b, r, said.Header.Get("X-Repo-Commit"), q.header)
		m.serveBlob(w, r, c, b, m.cache.Serve)
		return
	}
	q.method = http.MethodGet
	if said, err = m.consult(r.Context(), q); err != nil {
		m.refuse(w, r, m.hub.Host, err)
		return
	}
	passHeaders(w.Header(), said.Header)
	w.Header().Del("Content-Length")
	w.Header().Del("Link")
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(said.Body))
}
