package mirror_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror"
)

const (
	alice = aliceBasic

	ociManifest = `"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json"`
)

// outage runs f while the origin responds to everything with 429.
func (r *registry) outage(f func()) {
	r.set(func() { r.status = http.StatusTooManyRequests })
	defer r.set(func() { r.status = 0 })
	f()
}

func checkRefused(t *testing.T, what string, w *httptest.ResponseRecorder, private []byte) {
	t.Helper()
	if bytes.Contains(w.Body.Bytes(), private[:100]) {
		t.Errorf("%s: got status %d and %d bytes of private content", what, w.Code, w.Body.Len())
	}
}

func blobURL(repo string, data []byte) string {
	return "/v2/" + fakeHost + "/" + repo + "/blobs/" + digestOf(data)
}

// request sends a GET request, and returns the response even if the mirror cuts it off.
func (m *machine) request(url, authorization string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(http.MethodGet, url, nil)
	r.Header.Set("Authorization", loginAt(url, authorization))
	return m.record(r)
}

func (m *machine) record(r *http.Request) (w *httptest.ResponseRecorder) {
	w = httptest.NewRecorder()
	defer func() {
		if p := recover(); p != nil && p != http.ErrAbortHandler {
			panic(p)
		}
	}()
	m.ServeHTTP(w, r)
	return w
}

// pretender is a registry that claims to have any blob, and sends zeros of the given size.
func pretender(size int) func(*http.Request) (*http.Response, error) {
	return func(r *http.Request) (*http.Response, error) {
		if r.URL.Host != "pretender.example" {
			return nil, nil
		}
		w := httptest.NewRecorder()
		w.Header().Set("Docker-Content-Digest", path.Base(r.URL.Path))
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(make([]byte, size)))
		return w.Result(), nil
	}
}

// Rule 2: a stranger who knows the digest of a private layer does not get it, wherever the copy is,
// whichever registry or repository they name, and whether or not the origin is up.
func TestPrivateLayerNeedsItsOriginsConsent(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name            string
		private, shared bool
	}{{"open overlay", false, false}, {"private overlay", true, false}, {"shared directory", true, true}} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				origin := newFakeRegistry(quirks{Tokens: true})
				secret := origin.push("private/app", layer(1, 300_000))
				data := secret.blobs[1]
				all := cluster(t, 2, nil, func(i int, cfg *mirror.Config) {
					if cfg.Transport, cfg.Private = origin, c.private; c.shared && i == 0 {
						cfg.Shared = []string{shareDir(t, t.TempDir(), secret)}
					}
				})
				if !c.shared {
					mustPull(t, "owner", containerdAlice, all[0], "private/app", "latest", secret)
				}
				// The stranger's public manifest names the layer, which that repository lacks.
				forged := manifestOf(data)
				origin.pushManifest("team/forged", forged)
				for _, outage := range []func(*http.Request) (*http.Response, error){pretender(len(data)), outages[1].respond} {
					for i, m := range all {
						origin.set(func() { origin.outage = nil })
						checkBody(t, "forged manifest", m.request("/v2/"+fakeHost+"/team/forged/manifests/latest", ""), forged)
						origin.set(func() { origin.outage = outage })
						m.request("/v2/"+fakeHost+"/private/app/manifests/"+digestOf(forged), "")
						for _, url := range []string{
							blobURL("team/forged", data), blobURL("private/app", data), "/v2/pretender.example/x/blobs/" + digestOf(data),
						} {
							for _, authorization := range []string{"", "Basic Ym9iOmd1ZXNz"} {
								checkRefused(t, fmt.Sprintf("machine %d, %s", i, url), m.request(url, authorization), data)
								time.Sleep(time.Second)
							}
						}
					}
				}
				origin.set(func() { origin.outage = nil })
				origin.takeCounts()
				mustPull(t, "owner, on the other machine", containerdAlice, all[1], "private/app", "latest", secret)
				if _, sent := origin.takeCounts(); (sent < len(data)/2) != c.private {
					t.Errorf("origin sent %d bytes of a layer of %d", sent, len(data))
				}
			})
		})
	}
}

// The part of a private layer that an interrupted download leaves behind is private too.
func TestUnfinishedPrivateLayerStaysPrivate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newFakeRegistry(quirks{CutAfter: 2 << 20, Pause: time.Second})
		data := origin.push("private/app", layer(1, 6<<20)).blobs[1]
		all, restart := restartable(t, 2, func(_ int, c *mirror.Config) { c.Transport = origin })
		origin.set(func() { origin.outage = pretender(len(data)) })
		go all[0].request(blobURL("private/app", data), aliceBasic)
		time.Sleep(1500 * time.Millisecond)
		for range 2 { // during the download, and after a restart
			for _, m := range all {
				checkRefused(t, "stranger", m.request("/v2/pretender.example/x/blobs/"+digestOf(data), ""), data)
			}
			restart(0)
		}
		checkBody(t, "owner", all[0].request(blobURL("private/app", data), aliceBasic), data)
	})
}

// A second registry that has the same private layer sends it once, as proof.
func TestOtherOriginProvesPossession(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newFakeRegistry(quirks{})
		data := origin.push("private/app", layer(1, 300_000)).blobs[1]
		m := mirrors(t, 1, origin, false)[0]
		for i, host := range []string{fakeHost, "other.example", "other.example"} {
			checkBody(t, host, m.request("/v2/"+host+"/private/app/blobs/"+digestOf(data), aliceBasic), data)
			if _, sent := origin.takeCounts(); (sent == len(data)) != (i < 2) {
				t.Errorf("request %d: origin sent %d bytes", i, sent)
			}
			time.Sleep(time.Second)
		}
	})
}

// One refusal, on any machine, ends the access to the whole repository.
func TestRefusalRevokesRepository(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		repo   string
		puller puller
	}{{"private/app", containerdAlice}, {"team/app", containerd}} {
		t.Run(c.repo, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				origin := newFakeRegistry(quirks{Tokens: true})
				pushed := origin.push(c.repo, layer(1, 1000))
				all, restart := restartable(t, 2, func(_ int, c *mirror.Config) { c.Transport, c.Private, c.Remember = origin, true, time.Minute })
				for _, m := range all {
					mustPull(t, "granted", c.puller, m, c.repo, "latest", pushed)
				}
				time.Sleep(time.Second)
				origin.set(func() { origin.revoked, origin.allPrivate = true, true })
				if w := all[0].request(blobURL(c.repo, pushed.blobs[0]), c.puller.password); w.Code != http.StatusUnauthorized {
					t.Errorf("revoked: status %d", w.Code)
				}
				origin.set(func() { origin.outage = outages[1].respond })
				if c.puller == containerd {
					time.Sleep(2 * time.Minute) // public grants do not expire, so the refusal must not
				}
				restart(0)
				for i, m := range all {
					if _, err := c.puller.pull(m, c.repo, "latest"); err == nil {
						t.Errorf("machine %d resolves the tag", i)
					}
					checkRefused(t, fmt.Sprint("machine ", i), m.request(blobURL(c.repo, pushed.blobs[1]), c.puller.password), pushed.blobs[1])
				}
			})
		})
	}
}

// Docker sends its mirrors the credential for Docker Hub, whatever the image is called.
func TestDockerHubCredentialStaysWithDockerHub(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newFakeRegistry(quirks{})
		r := httptest.NewRequest(http.MethodGet, "/v2/other.example/private/app/manifests/latest", nil)
		r.Header = http.Header{"User-Agent": {"docker/28.2"}, "Authorization": {aliceBasic}}
		w := httptest.NewRecorder()
		if mirrors(t, 1, origin, false)[0].ServeHTTP(w, r); w.Code != http.StatusUnauthorized || len(origin.leaks) > 0 {
			t.Errorf("status %d; the credential went to %v", w.Code, origin.leaks)
		}
	})
}

// Only a refusal revokes access, and it does so for longer than grants last.
func TestWhatRevokesAccess(t *testing.T) {
	t.Parallel()
	page := func(r *http.Request) (*http.Response, error) {
		return &http.Response{StatusCode: http.StatusOK, Header: http.Header{"Content-Type": {"text/html"}}, Body: http.NoBody, Request: r}, nil
	}
	at := func(host string, status int) func(*http.Request) (*http.Response, error) {
		return func(r *http.Request) (*http.Response, error) {
			if r.URL.Host == host {
				return respondWith(status)(r)
			}
			if host == "auth.example" {
				r.Header.Del("Authorization")
			}
			return nil, nil
		}
	}
	for _, c := range []struct {
		name    string
		quirks  quirks
		outage  func(*http.Request) (*http.Response, error)
		revokes bool
	}{
		{"maintenance page", quirks{}, page, false},
		{"broken token service", quirks{Tokens: true}, at("auth.example", http.StatusNotFound), false},
		{"broken storage", quirks{Storage: "https://cdn.example"}, at("cdn.example", http.StatusForbidden), false},
		{"sign-in page", quirks{SignIn: true}, nil, true},
		{"sign-in page with tokens", quirks{SignIn: true, Tokens: true}, nil, true},
		{"hidden repository", quirks{Tokens: true, HidePrivate: true}, nil, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				origin := newFakeRegistry(c.quirks)
				pushed, m := origin.push("private/app", layer(1, 1000)), mirrors(t, 1, origin, false)[0]
				mustPull(t, "at first", containerdAlice, m, "private/app", "latest", pushed)
				time.Sleep(time.Second)
				origin.set(func() { origin.outage, origin.revoked = c.outage, c.revokes })
				m.request(blobURL("private/app", pushed.blobs[0]), aliceBasic)
				origin.set(func() { origin.outage = outages[1].respond })
				if w := m.request(blobURL("private/app", pushed.blobs[1]), aliceBasic); (w.Code != http.StatusOK) != c.revokes {
					t.Errorf("another blob in an outage: status %d", w.Code)
				}
			})
		})
	}
}

func TestOwnCredentialsAndUpstream(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin, file := newFakeRegistry(quirks{Tokens: true}), filepath.Join(t.TempDir(), "config.json")
		pushed := origin.push("private/app", layer(1, 1000))
		if err := os.WriteFile(file, []byte(`{"auths":{"harbor.example":{"auth":"YWxpY2U6c2VjcmV0"}}}`), 0o600); err != nil {
			t.Fatal(err)
		}
		all := cluster(t, 2, nil, func(i int, c *mirror.Config) {
			c.Transport, c.Registries = origin, map[string]mirror.Registry{fakeHost: {Upstream: "https://harbor.example/private"}}
			if i == 0 {
				c.CredentialsFile = file
			}
		})
		mustPull(t, "own credentials", containerd, all[0], "app", "latest", pushed)
		time.Sleep(time.Second)
		if _, err := containerdAlice.pull(all[1], "app", digestOf(pushed.manifest)); err == nil {
			t.Error("the upstream got the client's credential, or a peer offered private content")
		}
		if requests, _ := origin.takeCounts(); strings.Contains(strings.Join(requests, " "), fakeHost) {
			t.Errorf("requests bypass the upstream: %v", requests)
		}
	})
}

func TestHostHeaderIsChecked(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := cluster(t, 1, newRegistry(), func(_ int, c *mirror.Config) { c.Hosts = []string{"*.corp.example"} })[0]
		ctx := context.WithValue(t.Context(), http.LocalAddrContextKey, &net.TCPAddr{})
		for host, accepted := range map[string]bool{ // unordered: each is checked on its own
			"127.0.0.1:5050": true, "[::1]:5050": true, "[::1]": true, "localhost": true, "mirror:80": true, "mirror.ns.svc.cluster.local.": true,
			"M.corp.example:5050": true, "rebound.example": false, "127.0.0.1.rebound.example:5050": false, "corp.example": false,
		} {
			w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodGet, "/v2/", nil)
			r.Host = host
			if m.ServeHTTP(w, r); (w.Code == http.StatusOK) != accepted {
				t.Errorf("%s: status %d", host, w.Code)
			}
		}
	})
}

func TestOutageDoesNotRestoreRevokedAccess(t *testing.T) {
	t.Parallel()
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
			time.Sleep(time.Second) // bubble: that of the test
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
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin, data := &troubled{registry: newRegistry()}, layer(1, 1000)
		manifest, blob := origin.image("app", "latest", data)
		all := cluster(t, 2, origin.registry, func(_ int, cfg *mirror.Config) { cfg.Transport = origin })
		checkBody(t, "neighbor", all[0].get("/v2/app/blobs/"+blob), data)
		time.Sleep(time.Second) // bubble: that of the test
		checkBody(t, "manifest", all[1].get("/v2/app/manifests/latest"), origin.files["/v2/app/manifests/"+manifest])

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
		origin.outage(func() { checkBody(t, "outage", all[1].get("/v2/app/blobs/"+blob), data) })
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
	t.Parallel()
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
					q.Header.Set("Authorization", loginAt(c.url, authorization))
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
				checkBody(t, what, get(alice), c.want)
				origin.outage(func() { checkRefused(t, what+", outage", get(""), c.want) })
				checkRefused(t, what, get(""), c.want)
			}
		}
	})
}

// A maintenance page does not replace the stored response for a tag, also if the registry reports
// no digests.
func TestMaintenancePageKeepsStoredTag(t *testing.T) {
	t.Parallel()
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
			checkBody(t, tag, m.get(path), want)
			for _, p := range pages {
				origin.trouble = func(q *http.Request, _ *http.Response) (*http.Response, error) { return p.respond(q), nil }
				if w := m.get(path); w.Code != http.StatusBadGateway {
					t.Errorf("%s, %+v: status %d, want 502", tag, p, w.Code)
				}
				origin.trouble = nil
				origin.outage(func() { checkBody(t, fmt.Sprintf("%s, outage after %+v", tag, p), m.get(path), want) })
			}
		}
	})
}
