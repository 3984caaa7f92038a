package mirror_test

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/mirror"
)

func tagURL(repo, tag string) string { return "/v2/" + fakeHost + "/" + repo + "/manifests/" + tag }

// peek returns what a GET request receives within two seconds.
func (m *machine) peek(url, authorization string) (w *httptest.ResponseRecorder) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	r := httptest.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	r.Header.Set("Authorization", loginAt(url, authorization))
	return m.record(r)
}

// The owner's retry during an outage does not open an unfinished layer to others, even if a peer
// is downloading the same digest for everyone.
func TestResumedLayerStaysPrivate(t *testing.T) {
	useRealPrincipals(t)
	for _, private := range []bool{false, true} {
		t.Run(fmt.Sprint("private overlay=", private), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				origin := newFakeRegistry(quirks{CutAfter: 500_000, Pause: time.Second})
				data := origin.push("private/app", layer(1, 6<<20)).blobs[1]
				var ledgers []string
				all, restart := restartable(t, 2, func(_ int, c *mirror.Config) {
					c.Transport, c.Private = origin, private
					ledgers = append(ledgers, filepath.Join(c.Folder, "provenance"))
				})
				go all[0].request(blobURL("private/app", data), aliceBasic)
				time.Sleep(1500 * time.Millisecond)
				origin.set(func() {
					origin.outage = func(r *http.Request) (*http.Response, error) {
						resp, _ := pretender(len(data))(r)
						if resp == nil {
							return outages[1].respond(r)
						}
						resp.Body = io.NopCloser(io.MultiReader(io.LimitReader(resp.Body, 2<<20), pause{r, time.Hour}))
						return resp, nil
					}
				})
				restart(0)
				go all[1].request("/v2/pretender.example/x/blobs/"+digestOf(data), "")
				time.Sleep(15 * time.Second)
				all[0].peek(blobURL("private/app", data), aliceBasic)
				checkRefused(t, "stranger", all[0].peek("/v2/other.example/x/blobs/"+digestOf(data), ""), data)
				ledger, err := os.ReadFile(ledgers[0])
				if err != nil {
					t.Fatal(err)
				}
				for line := range strings.Lines(string(ledger)) {
					if !strings.Contains(line, alicePrincipal) {
						t.Errorf("the copy is no longer only the owner's: %s", line)
					}
				}
			})
		})
	}
}

// A 404 for known content is a refusal if the registry sends the same to anonymous requests.
func TestPlainNotFoundMayBeRefusal(t *testing.T) {
	t.Parallel()
	data := layer(1, 1000)
	for _, url := range []string{tagURL("team/app", "latest"), blobURL("team/app", data)} {
		for _, witness := range []int{0, 1} {
			synctest.Test(t, func(t *testing.T) {
				origin := newFakeRegistry(quirks{})
				pushed := origin.push("team/app", data)
				hideFrom := func(password string) {
					origin.outage = func(r *http.Request) (*http.Response, error) {
						if got := r.Header.Get("Authorization"); r.URL.Path != "/v2/" && (got == "" || got == password) {
							return respondWith(http.StatusNotFound)(r)
						}
						return nil, nil
					}
				}
				hideFrom("")
				all := mirrors(t, 2, origin, true)
				bob := puller{password: basic("bob")}
				checkPull(t, "Alice", containerdAlice, all[0], "team/app", true)
				checkPull(t, "Bob", bob, all[0], "team/app", true)
				time.Sleep(3 * time.Second)
				origin.set(func() { hideFrom(bob.password) })
				all[witness].request(url, bob.password)
				all[witness].request(tagURL("team/app", "unknown"), aliceBasic)
				origin.goDown()
				if w := all[0].request(blobURL("team/app", pushed.blobs[0]), bob.password); w.Code == http.StatusOK {
					t.Errorf("Bob has access after a 404 for %s on machine %d", url, witness)
				}
				checkPull(t, "Alice, outage", containerdAlice, all[0], "team/app", true)
			})
		}
	}
}

// A 404 to a client that is logged in ends the access to that layer for all, and to nothing else.
func TestMissingLayerAffectsOnlyItself(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ repo, password string }{{"team/app", ""}, {"private/app", aliceBasic}} {
		synctest.Test(t, func(t *testing.T) {
			origin := newFakeRegistry(quirks{})
			kept, deleted, absent := layer(1, 1000), layer(2, 1000), layer(3, 1000)
			origin.push(c.repo, kept, deleted)
			m := mirrors(t, 1, origin, false)[0]
			checkPull(t, "at first", puller{password: c.password}, m, c.repo, true)
			time.Sleep(3 * time.Second)
			origin.set(func() { delete(origin.content, c.repo+"@"+digestOf(deleted)) })
			m.request(blobURL(c.repo, deleted), aliceBasic)
			origin.goDown()
			checkRefused(t, "deleted layer", m.request(blobURL(c.repo, deleted), c.password), deleted)
			origin.set(func() { origin.outage = nil })
			origin.pushManifest(c.repo, manifestOf(absent))
			checkPull(t, "absent layer", containerdAlice, m, c.repo, false)
			origin.goDown()
			checkBody(t, "other layer", m.request(blobURL(c.repo, kept), c.password), kept)
		})
	}
}

func TestPasswordInHubURLIsNotAnonymous(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const file = "/hf/org/open/resolve/main/weights"
		hub := &fakeHub{main: commit1, weights: layer(1, 1000)}
		origin := newFakeRegistry(quirks{})
		origin.outage = func(r *http.Request) (*http.Response, error) {
			if r.URL.Host == fakeHost && r.Header.Get("Authorization") != aliceBasic {
				return respondWith(http.StatusUnauthorized)(r)
			}
			return hub.RoundTrip(r)
		}
		all := cluster(t, 2, nil, func(i int, c *mirror.Config) {
			c.Transport = origin
			c.Hub = []string{"https://alice:secret@", "https://"}[i] + fakeHost
		})
		checkBody(t, "own client", all[0].request(file, ""), hub.weights)
		origin.goDown()
		checkBody(t, "own client, outage", all[0].request(file, ""), hub.weights)
		checkRefused(t, "peer", all[1].request(blobURL("any", hub.weights), ""), hub.weights)
	})
}

func TestRefusalFoundOnPeerIsKept(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newFakeRegistry(quirks{})
		origin.push("private/app", layer(1, 1000))
		all, restart := restartable(t, 2, func(_ int, c *mirror.Config) { c.Transport, c.Private = origin, true })
		checkPull(t, "at first", containerdAlice, all[0], "private/app", true)
		time.Sleep(3 * time.Second)
		all[0].Close()
		origin.set(func() { origin.revoked = true })
		checkPull(t, "revoked", containerdAlice, all[1], "private/app", false)
		origin.goDown()
		restart(0)
		checkPull(t, "with the witness", containerdAlice, all[0], "private/app", false)
		all[1].Close()
		all[1].host.Close()
		checkPull(t, "without the witness", containerdAlice, all[0], "private/app", false)
	})
}

// A refusal overrides a peer's grant from a clock that is ahead, and a migrated public grant.
func TestRefusalOverridesStoredGrants(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ grant, password string }{
		{`"origin":"reg.example","scope":"reg.example/private/app","time":"2100-01-01T00:00:00Z"`, ""},
		{`"time":"2000-01-01T00:00:00Z"`, basic("invented")},
	} {
		synctest.Test(t, func(t *testing.T) {
			origin, data := newFakeRegistry(quirks{}), layer(1, 1000)
			all := cluster(t, 2, nil, func(i int, cfg *mirror.Config) {
				cfg.Transport, cfg.Private = origin, true
				if i > 0 {
					return
				}
				shareDir(t, filepath.Join(cfg.Folder, "sha256"), image{manifest: data})
				ledger := fmt.Appendf(nil, `{"sha256":"%x","grants":[{%s}]}`+"\n", sha256.Sum256(data), c.grant)
				if err := os.WriteFile(filepath.Join(cfg.Folder, "provenance"), ledger, 0o600); err != nil {
					t.Fatal(err)
				}
			})
			checkPull(t, "refusal", containerd, all[1], "private/app", false)
			origin.goDown()
			checkRefused(t, c.grant, all[1].request(blobURL("private/app", data), c.password), data)
		})
	}
}

// Without a result for the anonymous attempt, consent restores only what the client has pulled.
func TestConsentRestoresOwnGrants(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newFakeRegistry(quirks{Tokens: true})
		origin.policy = func(_ *http.Request, _, password string) bool { return password != "" && !origin.revoked }
		own, others := layer(1, 1000), layer(2, 1000)
		origin.push("private/app", own, others)
		origin.push("private/app", layer(3, 1000))
		all, restart := restartable(t, 2, func(_ int, c *mirror.Config) { c.Transport, c.Private = origin, true })
		checkBody(t, "Alice", all[0].request(blobURL("private/app", own), aliceBasic), own)
		checkBody(t, "Bob", all[0].request(blobURL("private/app", others), basic("bob")), others)
		time.Sleep(time.Second)
		for _, revoked := range []bool{true, false, true} {
			origin.set(func() { origin.outage, origin.revoked, origin.quotaExhausted = nil, revoked, true })
			checkPull(t, "origin is up", containerdAlice, all[1], "private/app", !revoked)
			origin.goDown()
			restart(0)
			for _, m := range all {
				if w := m.request(blobURL("private/app", own), aliceBasic); (w.Code == http.StatusOK) == revoked {
					t.Errorf("revoked: %v, status %d", revoked, w.Code)
				}
				checkRefused(t, "Bob's layer", m.request(blobURL("private/app", others), aliceBasic), others)
			}
		}
	})
}

func TestMirrorsRefusedCredentialFailsNoPull(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin, file := newFakeRegistry(quirks{NoDigest: true}), filepath.Join(t.TempDir(), "config.json")
		data := origin.push("private/app", layer(1, 1000)).blobs[1]
		if err := os.WriteFile(file, []byte(`{"auths":{"reg.example":{"auth":"Ym9iOmd1ZXNz"}}}`), 0o600); err != nil {
			t.Fatal(err)
		}
		m := cluster(t, 1, nil, func(_ int, c *mirror.Config) { c.Transport, c.CredentialsFile = origin, file })[0]
		checkBody(t, "layer", m.request(blobURL("private/app", data), aliceBasic), data)
	})
}

func TestNoticeIsDatedByItsAge(t *testing.T) {
	useRealPrincipals(t)
	synctest.Test(t, func(t *testing.T) {
		origin := newFakeRegistry(quirks{})
		origin.push("private/app", layer(1, 1000))
		m := mirrors(t, 1, origin, true)[0]
		checkPull(t, "at first", containerdAlice, m, "private/app", true)
		origin.goDown()
		for _, age := range []time.Duration{time.Minute, 0} {
			notice := fmt.Appendf(nil, `{"scope":"reg.example/private/app","principal":%q,"time":"2100-01-01T00:00:00Z","age":%d}`, alicePrincipal, age)
			if _, err := m.node.Multicast(t.Context(), tapestry.Prefix{}, "mirror/refusal", notice); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
			checkPull(t, fmt.Sprint("age ", age), containerdAlice, m, "private/app", age > 0)
		}
	})
}

// An anonymous attempt that has waited until the repository is private admits nobody.
func TestLateClassificationAdmitsNoStranger(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newFakeRegistry(quirks{})
		origin.push("team/app", layer(1, 1000))
		var stalled atomic.Bool
		origin.outage = func(r *http.Request) (*http.Response, error) {
			if r.Header.Get("Authorization") == "" && strings.HasSuffix(r.URL.Path, "/latest") && !stalled.Swap(true) {
				return nil, sleep(r, 6*time.Second+500*time.Millisecond)
			}
			return nil, nil
		}
		m := mirrors(t, 1, origin, false)[0]
		go m.request(tagURL("team/app", "latest"), aliceBasic)
		time.Sleep(time.Second)
		m.request(tagURL("team/app", "latest"), basic("stranger"))
		origin.set(func() { origin.allPrivate = true })
		data := origin.push("team/app", layer(2, 1000)).blobs[1]
		time.Sleep(10 * time.Second)
		checkPull(t, "owner", containerdAlice, m, "team/app", true)
		origin.goDown()
		checkRefused(t, "stranger", m.request(blobURL("team/app", data), basic("stranger")), data)
	})
}

// A throttled list of tags and a part that cannot be confirmed are not retried with each request.
func TestBackgroundRequestsPause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newFakeRegistry(quirks{})
		data := origin.push("team/other", layer(1, 1000)).blobs[1]
		origin.pushManifest("team/app", manifestOf(data))
		m := mirrors(t, 1, origin, false)[0]
		checkPull(t, "other image", containerd, m, "team/other", true)
		origin.set(func() { origin.quotaExhausted = true })
		for _, url := range []string{"/v2/" + fakeHost + "/team/app/tags/list", tagURL("team/app", "latest")} {
			for i := range 2 {
				m.request(url, aliceBasic)
				time.Sleep(3 * time.Second)
				if requests, _ := origin.takeCounts(); i > 0 && len(requests) != 1 {
					t.Errorf("%s: origin got %v", url, requests)
				}
			}
		}
	})
}
