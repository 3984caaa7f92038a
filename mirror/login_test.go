package mirror_test

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror"
)

func (f *fakeRegistry) goDown() {
	time.Sleep(3 * time.Second) // bubble: that of the test
	f.set(func() { f.outage = respondWith(http.StatusServiceUnavailable) })
}

func checkPull(t *testing.T, what string, p puller, m *machine, repo string, want bool) {
	t.Helper()
	if _, err := p.pull(m, repo, "latest"); (err == nil) != want {
		t.Errorf("%s: got error %v, want success: %v", what, err, want)
	}
}

func TestOutageTrust(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newFakeRegistry(quirks{Tokens: true})
		pushed := origin.push("private/app", layer(1, 1000))
		all := cluster(t, 2, nil, func(i int, c *mirror.Config) {
			c.Transport = origin
			c.OutageTrust = []string{"other.example", fakeHost}[:i+1]
			if _, err := mirror.New(*c); err == nil {
				t.Fatal("an open overlay accepts the setting")
			}
			c.Private = true
		})
		unknown, refused := puller{password: basic("new")}, puller{password: basic("wrong")}
		checkPull(t, "owner", containerdAlice, all[0], "private/app", true)
		checkPull(t, "origin is up", refused, all[1], "private/app", false)
		origin.goDown()
		checkPull(t, "unknown password", unknown, all[1], "private/app", true)
		checkPull(t, "refused password", refused, all[1], "private/app", false)
		checkPull(t, "no password", containerd, all[1], "private/app", false)
		checkPull(t, "mirror that does not trust", unknown, all[0], "private/app", false)
		data := pushed.blobs[1]
		checkRefused(t, "mirror that does not trust", all[0].request(blobURL("private/app", data), unknown.password), data)
		checkRefused(t, "other registry", all[1].request("/v2/other.example/private/app/blobs/"+digestOf(data), unknown.password), data)
	})
}

// A lookup reaches only the nearest few machines. Decisions and confirmations must reach all.
func TestDecisionsReachAllMachines(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newFakeRegistry(quirks{})
		base := layer(1, 70_000)
		origin.push("team/app", base)
		all := cluster(t, 7, nil, func(_ int, c *mirror.Config) {
			c.Transport, c.Private = origin, true
			c.Shared = []string{shareDir(t, t.TempDir(), image{manifest: base})}
		})
		for _, public := range []bool{true, false, true, false} {
			origin.set(func() { origin.outage, origin.allPrivate = nil, !public })
			if _, err := containerd.pullMissing(all[0], "team/app", "latest", map[string][]byte{digestOf(base): base}); (err == nil) != public {
				t.Fatalf("public: %v, error: %v", public, err)
			}
			origin.goDown()
			if !public {
				all[0].Close() // the only witness
				all = all[1:]
			}
			for _, m := range all {
				checkPull(t, "outage", containerd, m, "team/app", public)
			}
		}
	})
}

// A runtime that has a whole image only resolves its tag.
func TestResolvedTagConfirmsSharedImage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newFakeRegistry(quirks{Storage: "https://cdn.example"})
		pushed := origin.push("team/app", layer(1, 1000_000), make([]byte, 64<<10), make([]byte, 64<<10+1))
		index := fmt.Appendf(nil, `{"schemaVersion":2,"manifests":[{"digest":%q}]}`, digestOf(pushed.manifest))
		origin.pushManifest("team/app", index)
		all := cluster(t, 2, nil, func(i int, c *mirror.Config) {
			c.Transport, c.Private = origin, true
			if i == 0 {
				c.Shared = []string{shareDir(t, t.TempDir(), pushed, image{manifest: index})}
			}
		})
		all[0].head("/v2/" + fakeHost + "/team/app/manifests/latest")
		origin.goDown()
		mustPull(t, "outage", containerd, all[1], "team/app", digestOf(pushed.manifest), pushed)
		if _, sent := origin.takeCounts(); sent > 4*64<<10 {
			t.Errorf("origin sent %d bytes", sent)
		}
	})
}

// A registry may show a manifest to everyone, and its layer only to customers.
func TestPublicManifestOpensNoPrivateLayer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newFakeRegistry(quirks{})
		data := origin.push("team/app", layer(1, 1000)).blobs[1]
		origin.policy = func(r *http.Request, _, password string) bool {
			return password == aliceBasic || !strings.Contains(r.URL.Path, digestOf(data))
		}
		m := mirrors(t, 1, origin, true)[0]
		checkPull(t, "customer", containerdAlice, m, "team/app", true)
		for _, outage := range []func(*http.Request) (*http.Response, error){nil, outages[1].respond} {
			for _, password := range []string{"", basic("any")} {
				time.Sleep(3 * time.Second)
				m.request("/v2/"+fakeHost+"/team/app/manifests/latest", password)
				origin.set(func() { origin.outage = outage })
				checkRefused(t, "stranger", m.request(blobURL("team/app", data), password), data)
				origin.set(func() { origin.outage = nil })
			}
		}
	})
}

func TestNameOfPrincipalIsNoCredential(t *testing.T) {
	useRealPrincipals(t)
	synctest.Test(t, func(t *testing.T) {
		origin := newFakeRegistry(quirks{})
		origin.push("private/app", layer(1, 1000))
		m := mirrors(t, 1, origin, true)[0]
		checkPull(t, "owner", containerdAlice, m, "private/app", true)
		origin.goDown()
		for _, name := range []string{"readers", "readers\n", alicePrincipal} {
			if w := m.request("/v2/"+fakeHost+"/private/app/manifests/latest", name); w.Code == http.StatusOK || m.staleResponses(t) > 0 {
				t.Errorf("%q resolves the tag", name)
			}
		}
	})
}

// The anonymous requests for a public model do not grow with its number of files.
func TestHubGetsClientsToken(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hub := &fakeHub{main: commit1, weights: layer(1, 1000)}
		m := mirrors(t, 1, hub, false)[0]
		download := func(token string) {
			var wg sync.WaitGroup
			for i := range 20 {
				wg.Go(func() {
					checkBody(t, "file", m.request(fmt.Sprint("/hf/org/open/resolve/main/weights", i), token), hub.weights)
				})
			}
			wg.Wait()
		}
		download(hubToken)
		hub.set(func() { hub.down = true })
		if hub.anonymous != 2 {
			t.Errorf("%d anonymous requests, want one for a file and one for its commit", hub.anonymous)
		}
		download("")
	})
}

// Only the weights of a gated model show that a token may read it.
func TestModelCardOpensNoGatedModel(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const files = "/hf/org/gated/resolve/main/"
		hub := &fakeHub{main: commit1, weights: layer(1, 1000)}
		all := mirrors(t, 2, hub, true)
		strangers := []string{"", "Bearer other"}
		for _, name := range []string{"README.md", "weights1", "config.json"} {
			all[0].request(files+name, hubToken)
		}
		checkBody(t, "second token", all[1].request(files+"weights2", hubToken+"2"), hub.weights)
		for _, token := range strangers {
			time.Sleep(time.Second)
			checkBody(t, "model card", all[1].request(files+"README.md", token), []byte(commit1))
		}
		hub.set(func() { hub.down = true })
		for _, name := range []string{"weights1", "config.json"} {
			for _, token := range append(strangers, hubToken+"2") {
				if w := all[1].request(files+name, token); (w.Code == http.StatusOK) == slices.Contains(strangers, token) {
					t.Errorf("%s with token %q: status %d", name, token, w.Code)
				}
			}
		}
	})
}

// alicePrincipal is the principal of aliceBasic at fakeHost, in every release.
const alicePrincipal = "9970a1fe2a7b4b6ace03e9ea2df7fc599583b734b05329b8e7fc9c5faf75f75c"

// The grants of release 0.3.0 are for one blob each, and stay so until the origin says more.
func TestFormat2LedgerWidensNoGrant(t *testing.T) {
	useRealPrincipals(t)
	synctest.Test(t, func(t *testing.T) {
		origin := newFakeRegistry(quirks{})
		public, alices, others := layer(1, 1000), layer(2, 1000), layer(3, 1000)
		blobs := [][]byte{public, alices, others}
		origin.push("private/app", layer(4, 1000))
		all, restart := restartable(t, 2, func(i int, c *mirror.Config) {
			c.Transport, c.Private = origin, true
			if i > 0 {
				return
			}
			shareDir(t, filepath.Join(c.Folder, "sha256"), image{blobs: blobs})
			var ledger []byte
			for i, principal := range []string{"", alicePrincipal, "other"} {
				ledger = fmt.Appendf(ledger, `{"sha256":"%x","origins":[%[2]q],"grants":[{"origin":%[2]q,"scope":"%[2]s/private/app","principal":%q,"time":%q}]}`+"\n",
					sha256.Sum256(blobs[i]), fakeHost, principal, time.Now().Format(time.RFC3339))
			}
			if err := os.WriteFile(filepath.Join(c.Folder, "provenance"), ledger, 0o600); err != nil {
				t.Fatal(err)
			}
		})
		check := func(password string, readable int) {
			t.Helper()
			for _, m := range all {
				for i, data := range blobs {
					if w := m.request(blobURL("private/app", data), password); bytes.Equal(w.Body.Bytes(), data) != (i < readable) {
						t.Errorf("blob %d: status %d", i, w.Code)
					}
				}
			}
		}
		origin.goDown()
		check(aliceBasic, 2)
		check("", 1)
		origin.set(func() { origin.outage = nil })
		checkPull(t, "admission", containerdAlice, all[0], "private/app", true)
		origin.goDown()
		restart(0)
		check(aliceBasic, 3)
		check("", 0)
	})
}

// An admission covers the images that others have pulled, until it expires.
func TestAdmissionCoversRepository(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newFakeRegistry(quirks{Tokens: true})
		origin.policy = func(_ *http.Request, _, password string) bool { return password != "" }
		all := cluster(t, 2, nil, func(_ int, c *mirror.Config) { c.Transport, c.Private, c.Remember = origin, true, time.Minute })
		bob := puller{password: basic("bob")}
		expiry := time.Now().Add(time.Minute)
		mustPull(t, "first", bob, all[1], "team/app", "latest", origin.push("team/app", layer(1, 1000)))
		time.Sleep(30 * time.Second)
		second := origin.push("team/app", layer(2, 1000))
		mustPull(t, "second", containerdAlice, all[0], "team/app", "latest", second)
		origin.goDown()
		time.Sleep(time.Until(expiry) - time.Second)
		mustPull(t, "before the expiry", bob, all[1], "team/app", "latest", second)
		time.Sleep(2 * time.Second)
		checkPull(t, "after the expiry", bob, all[1], "team/app", false)
		checkRefused(t, "after the expiry", all[1].request(blobURL("team/app", second.blobs[1]), bob.password), second.blobs[1])
	})
}

// A registry may throttle a revoked password while it works for everybody else.
func TestThrottledClientGetsOnlyWhatItHasPulled(t *testing.T) {
	bubble(t, func(t *testing.T) {
		origin := newFakeRegistry(quirks{Tokens: true})
		origin.policy = func(_ *http.Request, repo, password string) bool { return password != "" || repo == "open/app" }
		all := cluster(t, 2, nil, func(i int, c *mirror.Config) {
			c.Transport, c.Private, c.OutageTrust = origin, true, []string{fakeHost}[:i]
		})
		bob, own, public := puller{password: basic("bob")}, origin.push("team/app", layer(1, 1000)), origin.push("open/app", layer(2, 1000))
		mustPull(t, "own", bob, all[0], "team/app", "latest", own)
		mustPull(t, "public", containerd, all[0], "open/app", "latest", public)
		time.Sleep(time.Minute) // bubble: that of the test
		later := origin.push("team/app", layer(3, 1000))
		mustPull(t, "later", containerdAlice, all[0], "team/app", "latest", later)
		time.Sleep(time.Minute) // bubble: that of the test
		origin.set(func() { origin.outage = respondWith(http.StatusTooManyRequests) })
		for _, m := range all {
			mustPull(t, "own, throttled", bob, m, "team/app", "latest", own)
			mustPull(t, "public, throttled", bob, m, "open/app", "latest", public)
			checkRefused(t, "a later layer", m.request(blobURL("team/app", later.blobs[1]), bob.password), later.blobs[1])
			checkRefused(t, "a later manifest", m.request(tagURL("team/app", digestOf(later.manifest)), bob.password), later.manifest)
		}
		origin.goDown()
		mustPull(t, "later, in an outage", bob, all[0], "team/app", "latest", later)
	})
}
