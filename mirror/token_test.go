package mirror_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"
)

// revocation is a registry whose tokens outlive the rights that they state, with two mirrors that
// hold tokens from before. Only alice may still read.
type revocation struct {
	origin        *fakeRegistry
	machines      []*machine
	before, after image
}

func newRevocation(t *testing.T, password string, wasPublic, privateOverlay bool) revocation {
	r := revocation{origin: newFakeRegistry(quirks{Tokens: true})}
	r.origin.signedRights = func(_, p string) bool { return wasPublic || p != "" }
	r.before = r.origin.push("team/app", layer(1, 1000))
	r.machines = mirrors(t, 2, r.origin, privateOverlay)
	for _, m := range r.machines {
		mustPull(t, "before", puller{password: password}, m, "team/app", "latest", r.before)
	}
	time.Sleep(2 * time.Second) // bubble: that of the test
	r.origin.set(func() { r.origin.signedRights = func(_, p string) bool { return p == aliceBasic } })
	r.after = r.origin.push("team/app", layer(2, 1000))
	return r
}

func (r revocation) startOutage() {
	time.Sleep(2 * time.Second) // bubble: that of the test; for the work in the background
	r.origin.set(func() { r.origin.outage = respondWith(http.StatusServiceUnavailable) })
}

func (r revocation) checkRefused(t *testing.T, url, password string) {
	t.Helper()
	for i, m := range r.machines {
		if w := m.request(url, password); w.Code == http.StatusOK && w.Body.String() != string(r.before.manifest) {
			t.Errorf("machine %d served %s", i, url)
		}
	}
}

func TestTokenFromBeforeRevocationReadsNothingNew(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, password            string
		wasPublic, privateOverlay bool
	}{
		{"anonymous", "", true, false},
		{"any account", basic("b"), true, true},
		{"revoked password", basic("b"), false, true},
	} {
		for i, kind := range []string{"tag", "manifest", "blob", "list"} {
			for _, outage := range []bool{false, true} {
				t.Run(fmt.Sprint(c.name, "/", kind, "/outage=", outage), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						r := newRevocation(t, c.password, c.wasPublic, c.privateOverlay)
						url := []string{
							tagURL("team/app", "latest"), tagURL("team/app", digestOf(r.after.manifest)),
							blobURL("team/app", r.after.blobs[1]), "/v2/" + fakeHost + "/team/app/tags/list",
						}[i]
						if w := r.machines[0].request(url, aliceBasic); w.Code != http.StatusOK {
							t.Fatalf("the owner got status %d", w.Code)
						}
						if !outage || !c.wasPublic { // A mirror learns of a revoked password when it is used.
							r.checkRefused(t, url, c.password)
						}
						if outage {
							r.startOutage()
							r.checkRefused(t, url, c.password)
						}
					})
				})
			}
		}
	}
}

// A blob that the client was given needs a new token after 10 s, or after a refusal on any machine.
func TestTokenReuseEnds(t *testing.T) {
	t.Parallel()
	for _, refused := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := newRevocation(t, basic("b"), false, true)
			if refused {
				r.machines[1].request(tagURL("team/app", "latest"), basic("b"))
				time.Sleep(time.Second)
			} else {
				time.Sleep(8*time.Second + 1)
			}
			r.checkRefused(t, blobURL("team/app", r.before.blobs[1]), basic("b"))
		})
	}
}

// A success with a token from when the repository was public does not make its client a reader.
func TestTokenReuseAdmitsNobody(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRevocation(t, basic("b"), true, true)
		mustPull(t, "owner", containerdAlice, r.machines[0], "team/app", "latest", r.after)
		r.machines[0].request(blobURL("team/app", r.before.blobs[1]), basic("b"))
		time.Sleep(time.Second)
		r.origin.takeCounts()
		r.machines[0].request(blobURL("team/app", r.before.blobs[1]), basic("b"))
		r.startOutage()
		if requests, _ := r.origin.takeCounts(); len(requests) != 1 {
			t.Errorf("a repeated request has caused %v", requests)
		}
		r.checkRefused(t, blobURL("team/app", r.after.blobs[1]), basic("b"))
	})
}

func TestTokenRequestsDoNotGrowWithLayers(t *testing.T) {
	t.Parallel()
	for _, repo := range []string{"team/app", "private/app"} {
		synctest.Test(t, func(t *testing.T) {
			origin := newFakeRegistry(quirks{Tokens: true, Pause: time.Second})
			var layers [][]byte
			for i := range byte(20) {
				layers = append(layers, layer(i, 1000))
			}
			pushed := origin.push(repo, layers...)
			m := mirrors(t, 1, origin, false)[0]
			check := func(what string, want int) {
				time.Sleep(time.Minute)
				origin.set(func() {
					if len(origin.tokens) != want {
						t.Errorf("%s: %d tokens after %s, want %d", repo, len(origin.tokens), what, want)
					}
				})
			}
			mustPull(t, "first", containerdAlice, m, repo, "latest", pushed)
			check("the first pull and its anonymous classification", 2)
			mustPull(t, "second", containerdAlice, m, repo, "latest", pushed)
			check("the second pull", 3)
			time.Sleep(5 * time.Minute)
			for _, data := range layers {
				r := httptest.NewRequest(http.MethodHead, "http://127.0.0.1:5050"+blobURL(repo, data), nil)
				r.Header.Set("Authorization", loginAt(r.URL.Path, aliceBasic))
				m.ServeHTTP(httptest.NewRecorder(), r)
				time.Sleep(100 * time.Millisecond)
			}
			check("requests for single layers", 4)
		})
	}
}

func TestTokenServiceOutageSparesRunningPull(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newFakeRegistry(quirks{Tokens: true})
		pushed := origin.push("team/app", layer(1, 1000))
		m := mirrors(t, 1, origin, false)[0]
		checkBody(t, "manifest", m.request(tagURL("team/app", "latest"), ""), pushed.manifest)
		origin.set(func() {
			origin.outage = func(r *http.Request) (*http.Response, error) {
				if r.URL.Path == "/token" {
					return respondWith(http.StatusServiceUnavailable)(r)
				}
				return nil, nil
			}
		})
		m.request(tagURL("team/app", "other"), "")
		checkBody(t, "layer", m.request(blobURL("team/app", pushed.blobs[1]), ""), pushed.blobs[1])
	})
}

// A success with an earlier token does not outdate a refusal whose notice is still on its way.
func TestTokenReuseYieldsToLateRefusal(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRevocation(t, basic("b"), false, true)
		mustPull(t, "owner", containerdAlice, r.machines[0], "team/app", "latest", r.after)
		layer := blobURL("team/app", r.before.blobs[1])
		r.machines[1].request(blobURL("team/app", r.after.blobs[1]), basic("b"))
		time.Sleep(time.Microsecond)
		checkBody(t, "before the notice", r.machines[0].request(layer, basic("b")), r.before.blobs[1])
		r.startOutage()
		r.checkRefused(t, blobURL("team/app", r.after.blobs[1]), basic("b"))
	})
}

// Anyone may have kept a token from when the repository was public.
func TestTokenOfClientAdmitsNobody(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const token = "Bearer t0" // the first that the registry has issued
		r := newRevocation(t, "", true, true)
		m := r.machines[0]
		received := blobURL("team/app", r.after.blobs[1])
		checkBody(t, "tag", m.request(tagURL("team/app", "latest"), token), r.after.manifest)
		checkBody(t, "layer", m.request(received, token), r.after.blobs[1])
		time.Sleep(2 * time.Hour) // The token expires.
		later := r.origin.push("team/app", layer(3, 1000))
		mustPull(t, "owner", containerdAlice, m, "team/app", "latest", later)
		r.startOutage()
		r.checkRefused(t, blobURL("team/app", later.blobs[1]), token)
		checkBody(t, "the same layer", m.request(received, token), r.after.blobs[1])
	})
}
