package mirror_test

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror"
)

// restartable returns machines, and a function that restarts the mirror of one.
func restartable(t *testing.T, count int, change func(int, *mirror.Config)) (all []*machine, restart func(int)) {
	t.Helper()
	configs := make([]mirror.Config, count)
	all = cluster(t, count, nil, func(i int, c *mirror.Config) {
		change(i, c)
		configs[i] = *c
		configs[i].Metrics = nil
	})
	return all, func(i int) {
		all[i].Close()
		m, err := mirror.New(configs[i])
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { m.Close() })
		all[i].Mirror = m
		time.Sleep(time.Second) // bubble: that of the test
	}
}

// Rule 3: what one machine has pulled works on all, however the registry fails.
func TestOutageServesWhatWasPulled(t *testing.T) {
	t.Parallel()
	for _, outage := range outages {
		for _, private := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/private overlay=%v", outage.name, private), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					origin := newFakeRegistry(quirks{Tokens: true})
					public, secret := origin.push("team/app", layer(1, 1500_000)), origin.push("private/app", layer(2, 100_000))
					all, restart := restartable(t, 3, func(_ int, c *mirror.Config) { c.Transport, c.Private = origin, private })
					mustPull(t, "before", containerdAlice, all[0], "team/app", "latest", public)
					mustPull(t, "before", containerdAlice, all[0], "private/app", "latest", secret)
					origin.set(func() { origin.outage = outage.respond })
					restart(0)
					hasWaited := map[int]bool{}
					check := func(p puller, m int, repo, ref string, want image, works bool) {
						t.Helper()
						what, began := fmt.Sprintf("%+v on machine %d", p, m), time.Now()
						if !works {
							if _, err := p.pull(all[m], repo, ref); err == nil {
								t.Errorf("%s got %s:%s", what, repo, ref)
							}
							return
						}
						limit := 5 * time.Second
						if outage.name == "hangs" && !hasWaited[m] { // It might only be slow. containerd waits 30 s.
							limit, hasWaited[m] = 27*time.Second, true
						}
						if mustPull(t, what, p, all[m], repo, ref, want); time.Since(began) >= limit {
							t.Errorf("%s: %s:%s took %v", what, repo, ref, time.Since(began))
						}
					}
					for m, p := range []puller{containerd, containerd, {podman: true}} {
						check(p, m, "team/app", digestOf(public.manifest), public, true)
						check(p, m, "team/app", "latest", public, m == 0 || private)
						for _, p.password = range []string{"", "Basic Ym9iOmd1ZXNz", aliceBasic} {
							for _, ref := range []string{digestOf(secret.manifest), "latest"} {
								check(p, m, "private/app", ref, secret, p.password == aliceBasic && (m == 0 || private))
							}
						}
					}
				})
			})
		}
	}
}

// A runtime pulls a base layer only for the first image that has it.
func TestOutageServesBaseLayerOfOtherRepository(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin, base := newFakeRegistry(quirks{}), layer(1, 1000)
		first, second := origin.push("private/first", base), origin.push("private/second", base, base)
		all := mirrors(t, 2, origin, true)
		mustPull(t, "first", containerdAlice, all[0], "private/first", "latest", first)
		checkBody(t, "second", all[0].request("/v2/"+fakeHost+"/private/second/manifests/latest", aliceBasic), second.manifest)
		time.Sleep(time.Second)
		origin.set(func() { origin.outage = outages[0].respond })
		mustPull(t, "outage", containerdAlice, all[1], "private/second", "latest", second)
	})
}

// What a client gets in an outage for another reason than the origin's consent stays private.
func TestOutageGrantsNothingNew(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newFakeRegistry(quirks{})
		secret := origin.push("private/app", layer(1, 1000))
		origin.pushManifest("team/forged", manifestOf(secret.blobs[1]))
		all := mirrors(t, 2, origin, true)
		mustPull(t, "owner", containerdAlice, all[0], "private/app", "latest", secret)
		all[1].request("/v2/"+fakeHost+"/team/forged/manifests/latest", aliceBasic)
		time.Sleep(time.Second)
		origin.set(func() { origin.outage = outages[0].respond })
		url := blobURL("team/forged", secret.blobs[1])
		checkBody(t, "owner, in the public repository", all[1].request(url, aliceBasic), secret.blobs[1])
		time.Sleep(time.Second)
		checkRefused(t, "stranger", all[1].request(url, ""), secret.blobs[1])
	})
}

func TestOutageReportsMissingTagInTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newFakeRegistry(quirks{})
		m := mirrors(t, 1, origin, false)[0]
		containerd.pull(m, "team/app", "missing")
		origin.set(func() { origin.outage = outages[len(outages)-1].respond })
		began := time.Now()
		if w := m.request("/v2/"+fakeHost+"/team/app/manifests/missing", ""); w.Code != http.StatusNotFound || time.Since(began) > 27*time.Second {
			t.Errorf("status %d after %v", w.Code, time.Since(began))
		}
	})
}

func TestSlowOriginUpdatesStoredTag(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newFakeRegistry(quirks{})
		old, m := origin.push("team/app", layer(1, 1000)), mirrors(t, 1, origin, false)[0]
		mustPull(t, "at first", containerd, m, "team/app", "latest", old)
		moved := origin.push("team/app", layer(2, 1000))
		origin.set(func() { origin.tagDelay = 28 * time.Second })
		mustPull(t, "before the origin responds", containerd, m, "team/app", "latest", old)
		time.Sleep(21 * time.Second)
		mustPull(t, "afterwards", containerd, m, "team/app", "latest", moved)
	})
}

// The latest response to any machine applies, until it expires.
func TestOutageUsesLatestTag(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newFakeRegistry(quirks{})
		all := cluster(t, 2, nil, func(_ int, c *mirror.Config) { c.Transport, c.Private, c.Remember = origin, true, time.Minute })
		down := func(f func()) {
			time.Sleep(time.Second)
			origin.set(func() { origin.outage = respondWith(http.StatusServiceUnavailable) })
			f()
			origin.set(func() { origin.outage = nil })
		}
		old := origin.push("team/app", layer(1, 1000))
		mustPull(t, "old", containerd, all[0], "team/app", "latest", old)
		time.Sleep(time.Second)
		moved := origin.push("team/app", layer(2, 1000))
		mustPull(t, "moved", containerd, all[1], "team/app", "latest", moved)
		down(func() { mustPull(t, "outage", containerd, all[0], "team/app", "latest", moved) })

		origin.set(func() { clear(origin.tags) })
		containerd.pull(all[1], "team/app", "latest")
		for _, want := range []int{http.StatusNotFound, http.StatusServiceUnavailable} {
			down(func() {
				if _, err := containerd.pull(all[0], "team/app", "latest"); err != (statusError{status: want}) {
					t.Errorf("deleted tag: got %v, want %d", err, want)
				}
				mustPull(t, "public content does not expire", containerd, all[0], "team/app", digestOf(old.manifest), old)
			})
			time.Sleep(time.Minute)
		}
	})
}

// shareDir returns a directory with the manifest and blobs of images, named by their digests.
func shareDir(t *testing.T, dir string, images ...image) string {
	t.Helper()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	for _, i := range images {
		for _, data := range append(i.blobs, i.manifest) {
			if err := os.WriteFile(filepath.Join(dir, strings.TrimPrefix(digestOf(data), "sha256:")), data, 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	return dir
}

func TestOfflineMirrorServesSharedImages(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newFakeRegistry(quirks{})
		imported := origin.push("team/app", layer(1, 100_000))
		all := cluster(t, 2, nil, func(i int, c *mirror.Config) {
			if c.Transport, c.Private, c.Offline = origin, true, true; i == 0 {
				c.Shared = []string{shareDir(t, t.TempDir(), imported)}
			}
		})
		for _, m := range all {
			mustPull(t, "offline", containerd, m, "team/app", digestOf(imported.manifest), imported)
		}
		if _, err := containerd.pull(all[1], "team/other", "latest"); err == nil {
			t.Error("pulled an unknown image")
		}
		if requests, _ := origin.takeCounts(); len(requests) > 0 {
			t.Errorf("origin got %v", requests)
		}
	})
}

// Format 1 has no provenance. What its anonymous responses name stays public, and the rest is
// withheld from peers, but not downloaded again.
func TestFormat1CacheIsMigrated(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newFakeRegistry(quirks{})
		public, secret := origin.push("team/app", layer(1, 100_000)), origin.push("private/app", layer(2, 1000_000))
		all := cluster(t, 2, nil, func(i int, c *mirror.Config) {
			if c.Transport = origin; i > 0 {
				return
			}
			shareDir(t, filepath.Join(c.Folder, "sha256"), public, secret)
			dir := shareDir(t, filepath.Join(c.Folder, "answers"))
			for repo, a := range map[string]struct { // unordered: the files are independent
				authorization, suffix string
				image
			}{"team/app": {"", "", public}, "private/app": {aliceBasic, ".private", secret}} {
				url := "https://" + fakeHost + "/v2/" + repo + "/manifests/latest"
				name := sha256.Sum256(fmt.Appendf(nil, "4 HEAD\n%d %s\n%d %s\n0 \n", len(url), url, len(a.authorization), a.authorization))
				header, _ := json.Marshal(http.Header{"Docker-Content-Digest": {digestOf(a.manifest)}})
				path := filepath.Join(dir, fmt.Sprintf("%x%s", name, a.suffix))
				if err := os.WriteFile(path, fmt.Appendf(nil, `{"status":200,"header":%s}`, header), 0o600); err != nil {
					t.Fatal(err)
				}
				if err := os.Chtimes(path, time.Now(), time.Now()); err != nil {
					t.Fatal(err)
				}
			}
		})
		origin.set(func() { origin.outage = respondWith(http.StatusServiceUnavailable) })
		mustPull(t, "stored tag", containerd, all[0], "team/app", "latest", public)
		mustPull(t, "peer", containerd, all[1], "team/app", digestOf(public.manifest), public)
		for i, m := range all {
			checkRefused(t, fmt.Sprint("machine ", i), m.request(blobURL("private/app", secret.blobs[1]), ""), secret.blobs[1])
		}
		mustPull(t, "stored private tag", containerdAlice, all[0], "private/app", "latest", secret)
		origin.set(func() { origin.outage = nil })
		mustPull(t, "owner", containerdAlice, all[0], "private/app", "latest", secret)
		if _, sent := origin.takeCounts(); sent > len(secret.blobs[1])/10 {
			t.Errorf("origin sent %d bytes", sent)
		}
	})
}

func TestImageIsConfirmedAfterNextScan(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin, dir := newFakeRegistry(quirks{}), t.TempDir()
		pushed := origin.push("team/app", layer(1, 70_000))
		m := cluster(t, 1, nil, func(_ int, c *mirror.Config) { c.Transport, c.Shared = origin, []string{dir} })[0]
		synctest.Wait()
		shareDir(t, dir, pushed)
		present := map[string][]byte{}
		for _, data := range append(pushed.blobs, pushed.manifest) {
			present[digestOf(data)] = data
		}
		if _, err := containerd.pullMissing(m, "team/app", "latest", present); err != nil {
			t.Fatal(err)
		}
		time.Sleep(15 * time.Second)
		origin.goDown()
		mustPull(t, "outage", containerd, m, "team/app", "latest", pushed)
	})
}
