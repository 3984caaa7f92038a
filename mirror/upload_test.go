package mirror_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/tapestry-dolr/tapestry/mirror"
)

// writableHub echoes the size of each request that has a credential.
type writableHub struct{ down bool }

func (h *writableHub) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	var size int64
	if r.Body != nil {
		size, _ = io.Copy(io.Discard, r.Body)
	}
	switch {
	case h.down:
		return nil, io.ErrUnexpectedEOF
	case r.Header.Get("Authorization") == "":
		w.WriteHeader(http.StatusUnauthorized)
	default:
		w.Header().Set("Location", "/org/new")
		w.Header().Set("X-Xet-Access-Token", r.Header.Get("Authorization")+" "+r.UserAgent())
		fmt.Fprintf(w, `{"url":"https://huggingface.co/org/new","size":%d}`, size)
	}
	return w.Result(), nil
}

func TestUploadUsesOnlyClientCredentials(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "config.json")
		if err := os.WriteFile(file, []byte(`{"auths":{"huggingface.co":{"registrytoken":"mirror"}}}`), 0o600); err != nil {
			t.Fatal(err)
		}
		hub := new(writableHub)
		m := cluster(t, 1, nil, func(_ int, c *mirror.Config) { c.Transport, c.CredentialsFile = hub, file })[0]
		const endpoint = "http://example.com/hf"
		for _, c := range []struct {
			method, path, site string
			size               int
		}{
			{"POST", "/api/repos/create", endpoint, 1},
			{"POST", "/api/models/org/new/commit/main", endpoint, 2 << 20},
			{"POST", "/api/models/org/new/branch/paths-info/x", mirror.DefaultHub, 1},
			{"PUT", "/api/models/org/new/settings", mirror.DefaultHub, 1},
			{"DELETE", "/api/repos/delete", mirror.DefaultHub, 0},
			{"GET", "/api/models/org/new/xet-write-token/main", mirror.DefaultHub, 0},
			{"GET", "/api/spaces/org/new/jwt", mirror.DefaultHub, 0},
		} {
			send := func(authorization string) *httptest.ResponseRecorder {
				r := httptest.NewRequest(c.method, endpoint+c.path, strings.NewReader(strings.Repeat("x", c.size)))
				r.Header = http.Header{"Authorization": {authorization}, "User-Agent": {"hf/1"}}
				w := httptest.NewRecorder()
				m.ServeHTTP(w, r)
				return w
			}
			hub.down = false
			w := send(hubToken)
			if w.Body.String() != fmt.Sprintf(`{"url":"%s/org/new","size":%d}`, c.site, c.size) ||
				w.Header().Get("Location") != endpoint+"/org/new" || w.Header().Get("X-Xet-Access-Token") != hubToken+" hf/1 tapestry-mirror" {
				t.Errorf("%s: %d %v %s", c.path, w.Code, w.Header(), w.Body)
			}
			if w := send(""); w.Code != http.StatusUnauthorized {
				t.Errorf("%s without a token: status %d", c.path, w.Code)
			}
			hub.down = true
			if w := send(hubToken); w.Code != http.StatusBadGateway {
				t.Errorf("%s in an outage: status %d", c.path, w.Code)
			}
		}
	})
}
