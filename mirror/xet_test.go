package mirror_test

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/tapestry-dolr/tapestry/mirror"
)

// A client that sees a Xet hash or link downloads past the mirror. Neither may appear in listings,
// live or stored, in errors, or with a file that is too large for the cache.
func TestXetIsHiddenFromClients(t *testing.T) {
	t.Parallel()
	const (
		listing = `[{"id":9007199254740993,"path":"xetHash","xetHash":"XETHASH"},{"size":50000000001,"xetHash":"needed"}]`
		want    = `[{"id":9007199254740993,"path":"xetHash"},{"size":50000000001,"xetHash":"needed"}]`
		api     = "/api/models/team/model/"
	)
	synctest.Test(t, func(t *testing.T) {
		hub, weights := &troubled{registry: newRegistry()}, layer(1, 2000)
		sum := strings.TrimPrefix(digestOf(weights), "sha256:")
		hub.cdn["/team/model/resolve/main/weights"], hub.files["/"+sum] = "/"+sum, weights
		files := []string{"/team/model/resolve/main/a.json", "/team/model/raw/main/a.json", "/api/resolve-cache/models/team/model/c0ffee/a.json"}
		for _, path := range append(files, api+"tree/main", api+"paths-info/main", "/api/datasets/data/tree/main/dir") {
			hub.files[path] = []byte(listing)
		}
		hub.files[api+"revision/main"] = []byte(`{"siblings":` + listing + `}`)
		hub.trouble = func(q *http.Request, got *http.Response) (*http.Response, error) {
			got.Header.Set("X-Xet-Hash", "XETHASH")
			got.Header.Set("Link", `<https://huggingface.co/XETHASH>; rel="xet-auth", <https://huggingface.co/more?a=xet-,b>; rel="next"`)
			got.Header.Add("Link", `<https://cas.example/XETHASH>; rel="xet-reconstruction-info"`)
			if q.URL.Host == "cdn.example" {
				got.Header.Set("Etag", `"XETHASH"`)
			}
			return got, nil
		}
		m := cluster(t, 1, hub.registry, func(_ int, cfg *mirror.Config) { cfg.Transport, cfg.MaxBytes = hub, 1000 })[0]
		request := func(method, path string) *httptest.ResponseRecorder {
			w := httptest.NewRecorder()
			m.ServeHTTP(w, httptest.NewRequest(method, "/hf"+path, nil))
			for name, values := range w.Header() { // unordered: each header is checked on its own
				if strings.Contains(strings.Join(values, ""), "XETHASH") {
					t.Errorf("%s: header %s: %q", path, name, values)
				}
			}
			if length := w.Header().Get("Content-Length"); length != "" && length != strconv.Itoa(w.Body.Len()) {
				t.Errorf("%s: Content-Length %s for %d bytes", path, length, w.Body.Len())
			}
			return w
		}
		checkBody(t, "uncached file", request(http.MethodGet, "/team/model/resolve/main/weights"), weights)
		request(http.MethodGet, "/team/model/resolve/main/missing")
		for _, state := range []string{"live", "stored"} {
			w := request(http.MethodGet, api+"tree/main")
			checkBody(t, state+" tree", w, []byte(want))
			if link := w.Header().Get("Link"); link != `<http://example.com/hf/more?a=xet-,b>; rel="next"` {
				t.Errorf("%s tree: Link %s", state, link)
			}
			checkBody(t, state+" dataset", request(http.MethodGet, "/api/datasets/data/tree/main/dir"), []byte(want))
			checkBody(t, state+" paths-info", request(http.MethodPost, api+"paths-info/main"), []byte(want))
			checkBody(t, state+" revision", request(http.MethodGet, api+"revision/main"), []byte(`{"siblings":`+want+`}`))
			for _, path := range files {
				checkBody(t, state+" "+path, request(http.MethodGet, path), []byte(listing))
			}
			hub.set(func() { hub.down = true })
		}
	})
}

// A client that has Xet hashes in its own cache gets a token, which the mirror does not store.
func TestXetTokenIsForwardedButNotStored(t *testing.T) {
	t.Parallel()
	const path = "/api/models/team/model/xet-read-token/c0ffee"
	synctest.Test(t, func(t *testing.T) {
		hub, dir := &troubled{registry: newRegistry()}, t.TempDir()
		hub.files[path] = []byte(`{"accessToken":"t"}`)
		hub.trouble = func(_ *http.Request, got *http.Response) (*http.Response, error) {
			got.Header.Set("X-Xet-Access-Token", "t")
			return got, nil
		}
		w := cluster(t, 1, hub.registry, func(_ int, cfg *mirror.Config) { cfg.Transport, cfg.Folder = hub, dir })[0].get("/hf" + path)
		checkBody(t, "token", w, hub.files[path])
		if w.Header().Get("X-Xet-Access-Token") != "t" {
			t.Errorf("headers: %v", w.Header())
		}
		if stored, err := os.ReadDir(filepath.Join(dir, "answers")); err != nil || len(stored) > 0 {
			t.Errorf("stored responses: %v, %v", stored, err)
		}
	})
}
