package mirror_test

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror"
)

const (
	alice = "Basic alice"

	ociManifest = `"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json"`
	ociIndex    = `"schemaVersion":2,"mediaType":"application/vnd.oci.image.index.v1+json"`
)

// manifest adds a manifest to a repository, under the tag "latest", and returns its digest.
func (r *registry) manifest(name, document string) string {
	d := digestOf([]byte(document))
	r.set(func() {
		r.files["/v2/"+name+"/manifests/"+d], r.tags["/v2/"+name+"/manifests/latest"] = []byte(document), d
	})
	return d
}

// outage runs f while the origin responds to everything with 429.
func (r *registry) outage(f func()) {
	r.set(func() { r.status = http.StatusTooManyRequests })
	defer r.set(func() { r.status = 0 })
	f()
}

func demandRefused(t *testing.T, what string, w *httptest.ResponseRecorder, private []byte) {
	t.Helper()
	if bytes.Contains(w.Body.Bytes(), private[:100]) {
		t.Errorf("%s: got status %d and %d bytes of private content", what, w.Code, w.Body.Len())
	}
}

// During an outage, a manifest vouches for its own parts but not for other digests that it
// contains. The private layer was pulled on another machine, so the mirror under test has only the
// manifest to go by.
func TestOutageServesOnlyPartsOfManifests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		origin, data := newRegistry(), layer(1, 1000)
		_, blob := origin.image("private", "latest", data)
		all := cluster(t, 2, origin, nil)
		demand(t, "owner", all[0].get("/v2/private/blobs/"+blob, "Authorization", alice), data)
		time.Sleep(time.Second) // bubble: that of the test
		for i, c := range []struct {
			document string // D stands for the layer's digest
			served   bool
		}{
			{ociManifest + `,"layers":[{"digest":D}]`, true},
			{ociManifest + `,"config":{"digest":D}`, true},
			{`"schemaVersion":2,"config":{},"layers":[{"digest":D,"urls":[]}]`, true},
			{`"schemaVersion":1,"fsLayers":[{"blobSum":D}]`, true},
			{`"mediaType":"application/vnd.oci.artifact.manifest.v1+json","blobs":[{"digest":D}]`, true},
			{ociManifest + `,"annotations":{"digest":D}`, false},
			{ociManifest + `,"layers":[{"annotations":{"digest":D},"data":D}]`, false},
			{ociManifest + `,"subject":{"digest":D}`, false},
			{ociManifest + `,"layers":[{"digest":D,"urls":["https://elsewhere.example"]}]`, false},
			{ociManifest + `,"layers":[{"digest":D,"URLs":["https://elsewhere.example"]}]`, false},
			{ociManifest + `,"layers":[{"digest":D,"mediaType":"application/vnd.oci.image.layer.nondistributable.v1.tar"}]`, false},
			{ociManifest + `,"layers":[{"digest":D,"mediaType":"application/vnd.docker.image.rootfs.foreign.diff.tar.gzip"}]`, false},
			{ociManifest + `,"layers":[{"digest":D}],"layers":[]`, false},
			{ociManifest + `,"layers":[{"digest":D}],"Layers":[]`, false},
			{ociManifest + `,"layers":[{"digest":"","digest":D}]`, false},
			{ociManifest + `,"layers":[],"blobs":[{"digest":D}]`, false},
			{ociManifest + `,"fsLayers":[{"blobSum":D}]`, false},
			{ociIndex + `,"manifests":[],"layers":[{"digest":D}]`, false},
			{ociIndex + `,"manifests":[{"digest":D}]`, false},
		} {
			repo := fmt.Sprint("public", i)
			document := "{" + strings.ReplaceAll(c.document, ":D", `:"`+blob+`"`) + "}"
			origin.manifest(repo, document)
			demand(t, c.document, all[1].get("/v2/"+repo+"/manifests/latest"), []byte(document))
			origin.outage(func() {
				if w := all[1].get("/v2/" + repo + "/blobs/" + blob); c.served {
					demand(t, c.document, w, data)
				} else {
					demandRefused(t, c.document, w, data)
				}
			})
		}

		// Registries do not verify blobs, so a blob that looks like a manifest vouches for nothing.
		forged := []byte(`{` + ociManifest + `,"layers":[{"digest":"` + blob + `"}]}`)
		origin.set(func() { origin.files["/v2/forged/blobs/"+digestOf(forged)] = forged })
		demand(t, "forged blob", all[1].get("/v2/forged/blobs/"+digestOf(forged)), forged)
		origin.outage(func() {
			all[1].get("/v2/forged/manifests/" + digestOf(forged))
			demandRefused(t, "blob as manifest", all[1].get("/v2/forged/blobs/"+blob), data)
		})

		// A registry may accept a manifest with layers that its repository lacks.
		origin.manifest("unverified", string(forged))
		for _, m := range all {
			demand(t, "unverified manifest", m.get("/v2/unverified/manifests/latest"), forged)
		}
		all[1].get("/v2/unverified/blobs/" + blob)
		origin.outage(func() {
			demandRefused(t, "pulled with credentials only", all[0].get("/v2/unverified/blobs/"+blob), data)
			demandRefused(t, "refused before", all[1].get("/v2/unverified/blobs/"+blob), data)
		})
	})
}

func TestOutageDoesNotRestoreRevokedAccess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		origin, data := newRegistry(), layer(1, 1000)
		manifest, blob := origin.image("app", "latest", data)
		origin.secret = alice
		m := cluster(t, 1, origin, nil)[0]
		pull := func(state string, want int) {
			t.Helper()
			for _, path := range []string{"manifests/latest", "manifests/" + manifest, "blobs/" + blob} {
				if w := m.get("/v2/app/"+path, "Authorization", alice); w.Code != want {
					t.Errorf("%s, %s: status %d, want %d", state, path, w.Code, want)
				}
			}
			time.Sleep(6 * time.Minute) // bubble: that of the test; grants are checked again after 5
		}
		pull("granted", http.StatusOK)
		origin.outage(func() { pull("granted, outage", http.StatusOK) })
		origin.set(func() { origin.secret = "Basic other" })
		pull("revoked", http.StatusUnauthorized)
		origin.outage(func() { pull("revoked, outage", http.StatusTooManyRequests) })
		origin.set(func() { origin.secret = alice })
		pull("granted again", http.StatusOK)
		origin.outage(func() { pull("granted again, outage", http.StatusOK) })
	})
}

// A 401 while the token server is down is no refusal, so it must not block a layer during a later
// outage of the registry.
func TestTokenServerOutageIsNoRefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		origin, data := &troubled{registry: newRegistry()}, layer(1, 1000)
		manifest, blob := origin.image("app", "latest", data)
		all := cluster(t, 2, origin.registry, func(_ int, cfg *mirror.Config) { cfg.Transport = origin })
		demand(t, "neighbor", all[0].get("/v2/app/blobs/"+blob), data)
		time.Sleep(time.Second) // bubble: that of the test
		demand(t, "manifest", all[1].get("/v2/app/manifests/latest"), origin.files["/v2/app/manifests/"+manifest])

		origin.trouble = func(q *http.Request, got *http.Response) (*http.Response, error) {
			got.StatusCode = http.StatusServiceUnavailable
			if q.URL.Host != "auth.example" {
				got.StatusCode = http.StatusUnauthorized
				got.Header.Set("WWW-Authenticate", `Bearer realm="https://auth.example/token"`)
			}
			return got, nil
		}
		all[1].get("/v2/app/blobs/" + blob)
		origin.trouble = nil
		origin.outage(func() { demand(t, "outage", all[1].get("/v2/app/blobs/"+blob), data) })
	})
}

// page is a successful response that is not the requested content.
type page struct {
	status, size int
	media        string
	redirect     bool // the origin redirects to the page
	chunked      bool
}

func (p page) respond(q *http.Request) *http.Response {
	got := &http.Response{StatusCode: p.status, Header: http.Header{"Content-Type": {p.media}}, Body: http.NoBody, Request: q}
	switch {
	case p.redirect && q.URL.Path != "/login":
		got.StatusCode, got.Header = http.StatusFound, http.Header{"Location": {"https://sso.example/login"}}
		return got
	case p.chunked:
		got.ContentLength = -1
	default:
		got.ContentLength = int64(p.size)
		got.Header.Set("Content-Length", strconv.Itoa(p.size))
	}
	if q.Method == http.MethodGet {
		got.Body = io.NopCloser(strings.NewReader(strings.Repeat(" ", p.size)))
	}
	return got
}

var pages = []page{
	{status: 200, size: 20, media: "text/html", redirect: true},
	{status: 200, size: 200_000, media: "Text/HTML; charset=utf-8"}, // as large as the layer
	{status: 200, size: 20, media: "application/json", redirect: true},
	{status: 200, size: 100_000, media: "application/octet-stream", redirect: true},
	{status: 200, size: 20, chunked: true},
	{status: 200},
	{status: 204},
}

// A sign-in page grants nothing, whether the client asks before or after the content is cached.
func TestSignInPageIsNoConsent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		origin := &troubled{registry: newRegistry()}
		m := cluster(t, 1, origin.registry, func(_ int, cfg *mirror.Config) {
			cfg.Transport, cfg.Origins = origin, []string{"registry.example"}
		})[0]
		for i, p := range pages {
			origin.trouble = func(q *http.Request, got *http.Response) (*http.Response, error) {
				if q.Header.Get("Authorization") != alice && got.StatusCode != http.StatusTooManyRequests {
					return p.respond(q), nil
				}
				got.Header.Del("Docker-Content-Digest") // like an object store
				got.ContentLength, _ = strconv.ParseInt(got.Header.Get("Content-Length"), 10, 64)
				return got, nil
			}
			data, file := layer(byte(i), 200_000), layer(byte(100+i), 300_000)
			manifest, blob := origin.image("app", "latest", data)
			origin.set(func() { origin.files["/file"] = file })
			for _, c := range []struct {
				url  string
				want []byte
			}{
				{"/v2/registry.example/app/blobs/" + blob, data},
				{"/v2/registry.example/app/manifests/" + manifest, origin.files["/v2/app/manifests/"+manifest]},
				{"/sha256/" + strings.TrimPrefix(digestOf(file), "sha256:") + "?from=https://registry.example/file", file},
			} {
				get := func(authorization string) (w *httptest.ResponseRecorder) {
					w, q := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, c.url, nil)
					q.Header.Set("Authorization", authorization)
					defer func() {
						if r := recover(); r != nil && r != http.ErrAbortHandler {
							panic(r)
						}
						time.Sleep(time.Second) // bubble: that of the test; lets a failed download end
					}()
					m.ServeHTTP(w, q)
					return w
				}
				what := fmt.Sprintf("%+v, %s", p, c.url)
				get("")
				demand(t, what, get(alice), c.want)
				origin.outage(func() { demandRefused(t, what+", outage", get(""), c.want) })
				demandRefused(t, what, get(""), c.want)
			}
		}
	})
}

// A maintenance page does not replace the stored response for a tag, also if the registry reports
// no digests.
func TestMaintenancePageKeepsStoredTag(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		origin := &troubled{registry: newRegistry()}
		m := cluster(t, 1, origin.registry, func(_ int, cfg *mirror.Config) { cfg.Transport = origin })[0]
		for _, tag := range []string{"digest", "no-digest"} {
			manifest, _ := origin.image("app", tag, []byte(tag))
			path, want := "/v2/app/manifests/"+tag, origin.files["/v2/app/manifests/"+manifest]
			origin.trouble = func(_ *http.Request, got *http.Response) (*http.Response, error) {
				if tag == "no-digest" {
					got.Header.Del("Docker-Content-Digest")
				}
				return got, nil
			}
			demand(t, tag, m.get(path), want)
			for _, p := range pages {
				origin.trouble = func(q *http.Request, _ *http.Response) (*http.Response, error) { return p.respond(q), nil }
				if w := m.get(path); w.Code != http.StatusBadGateway {
					t.Errorf("%s, %+v: status %d, want 502", tag, p, w.Code)
				}
				origin.trouble = nil
				origin.outage(func() { demand(t, fmt.Sprintf("%s, outage after %+v", tag, p), m.get(path), want) })
			}
		}
	})
}
