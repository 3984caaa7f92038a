package mirror_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/mirror"
)

// mirrors returns machines whose origin is a transport.
func mirrors(t *testing.T, count int, origin http.RoundTripper, private bool) []*machine {
	t.Helper()
	return cluster(t, count, nil, func(_ int, c *mirror.Config) { c.Transport, c.Private = origin, private })
}

func mustPull(t *testing.T, what string, p puller, from http.RoundTripper, repo, ref string, want image) {
	t.Helper()
	if got, err := p.pull(from, repo, ref); err != nil || !got.equal(want) {
		t.Errorf("%s: pulling %s:%s failed or returned another image: %v", what, repo, ref, err)
	}
}

func drawQuirks(rng *rand.Rand) quirks {
	sometimes := func() bool { return rng.IntN(3) == 0 }
	q := quirks{
		Tokens: !sometimes(), TwoChallenges: sometimes(), NoScope: sometimes(), HidePrivate: sometimes(), NoBlobHead: sometimes(),
		NoManifestHead: sometimes(), NoDigest: sometimes(), Chunked: sometimes(), IgnoreRange: sometimes(),
		Storage: []string{"", "", "https://cdn." + fakeHost, "http://" + fakeHost, "https://" + fakeHost + ":8443"}[rng.IntN(5)],
	}
	if sometimes() {
		q.Pause = time.Duration(rng.IntN(25)) * time.Second
	}
	if sometimes() && !q.IgnoreRange {
		q.CutAfter = 100_000 + rng.IntN(500_000)
	}
	return q
}

// Rule 1: whatever the registry's quirks, a pull through the mirror has the result of a direct one,
// takes about as long, and costs the registry about as many requests. Later pulls cost it no
// layers.
func TestPullMatchesDirectPull(t *testing.T) {
	t.Parallel()
	failed := sizetest.Regressions[uint64](1050170391, 1050170448, 1050170455, 677645007)
	for _, seed := range append(sizetest.Search(t, 0, sizetest.Of(30, 30, 100)), failed...) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { comparePulls(t, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

func comparePulls(t *testing.T, rng *rand.Rand) {
	origin := newFakeRegistry(drawQuirks(rng))
	p := puller{podman: rng.IntN(2) == 0, password: []string{"", aliceBasic, aliceBasic, "Basic Ym9iOmd1ZXNz"}[rng.IntN(4)]}
	repo, private := []string{"team/app", "private/app"}[rng.IntN(2)], rng.IntN(2) == 0
	pushed := origin.push(repo, layer(1, 1+rng.IntN(1500_000)), layer(2, rng.IntN(1000)))
	ref := []string{"latest", "latest", digestOf(pushed.manifest), "missing"}[rng.IntN(4)]
	t.Logf("%+v pulls %s:%s from %+v; private overlay: %v", p, repo, ref, origin.quirks, private)
	all := mirrors(t, 2, origin, private)

	began := time.Now()
	want, wantErr := p.pull(origin, repo, ref)
	directTime := time.Since(began)
	direct, _ := origin.takeCounts()
	for round, m := range []*machine{all[0], all[0], all[1]} {
		began = time.Now()
		got, err := p.pull(m, repo, ref)
		took := time.Since(began)
		time.Sleep(2 * time.Second) // bubble: that of the test; for the requests in the background
		requests, blobBytes := origin.takeCounts()
		if wantErr != nil {
			// containerd resolves by HEAD, whose response has no body.
			got, _ := errors.AsType[statusError](err)
			if want, _ := errors.AsType[statusError](wantErr); got.status == 0 || got.status != want.status || (p.podman && got != want) {
				t.Errorf("round %d: got error %v, want %v", round, err, wantErr)
			}
			continue
		}
		if err != nil || !got.equal(want) {
			t.Fatalf("round %d: got another image, or error %v", round, err)
		}
		if took > directTime+time.Second {
			t.Errorf("round %d took %v, and a direct pull %v", round, took, directTime)
		}
		extra := extraRequests(origin.quirks)
		if p.password != "" && round != 1 {
			extra += classificationRequests(origin.quirks, repo, len(pushed.blobs))
		}
		if p.password != "" && directTime > 5*time.Minute {
			extra += 3 // The consent for the manifest has expired, so the last layer needs its own.
		}
		if len(requests) > len(direct)+extra {
			t.Errorf("round %d: more than %d extra requests:\n%s\ndirect:\n%s", round, extra, strings.Join(requests, "\n"), strings.Join(direct, "\n"))
		}
		if shared := private || !strings.HasPrefix(repo, "private/"); blobBytes > 0 && (round == 1 || (round == 2 && shared)) {
			t.Errorf("round %d: the registry sent %d bytes of blobs", round, blobBytes)
		}
	}
	if len(origin.leaks) > 0 {
		t.Errorf("credentials followed redirects: %v", origin.leaks)
	}
}

// extraRequests returns how many more requests than a direct pull the mirror may send. See
// docs/design/mirror.md#access-to-copies.
func extraRequests(q quirks) (n int) {
	if q.NoManifestHead || q.NoDigest {
		n++ // an inconclusive HEAD request for the manifest
	}
	return n
}

// classificationRequests returns how many anonymous requests a mirror may add to the first pull of
// a client with credentials, to learn what is public.
func classificationRequests(q quirks, repo string, blobs int) int {
	n := 2 // a challenge, and the manifest
	if q.Tokens {
		n++
	}
	if q.NoManifestHead || q.NoDigest {
		n++ // GET after HEAD
	}
	if strings.HasPrefix(repo, "private/") {
		return n
	}
	if q.NoBlobHead || q.Storage != "" {
		n += 4 // one rejected HEAD, with its redirect or its retry with a new token
	}
	if q.Storage != "" {
		return n + 2*blobs
	}
	return n + blobs
}

func TestRegistryResponsesReachTheClient(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newFakeRegistry(quirks{Tokens: true})
		origin.push("team/app", layer(1, 1000))
		m := mirrors(t, 1, origin, false)[0]
		for range 2 { // the second time, the tag is known and resolved by HEAD
			if w := m.get("/v2/team/app/manifests/latest"); w.Header().Get("Ratelimit-Remaining") == "" {
				t.Errorf("rate limit is missing from %v", w.Header())
			}
		}
		origin.set(func() { clear(origin.tags) })
		for _, path := range []string{"manifests/latest", "manifests/" + digestOf(nil), "blobs/" + digestOf([]byte("x"))} {
			if w := m.get("/v2/team/app/" + path); w.Code != http.StatusNotFound || !strings.Contains(w.Body.String(), "MANIFEST_UNKNOWN") {
				t.Errorf("%s: got %d %q", path, w.Code, w.Body)
			}
		}
		for url, want := range map[string]string{ // unordered: each is checked on its own
			"/v2/team/app/tags/list?ns=reg.example&n=1":  `</v2/team/app/tags/list?last=a&n=1&ns=reg.example>; rel="next"`,
			"/v2/reg.example__5000/team/app/tags/list":   `</v2/reg.example__5000/team/app/tags/list?last=a&n=1>; rel="next"`,
			"/v2/reg.example/team/app/tags/list?last=aa": "",
		} {
			if w := m.request(url, ""); w.Code != http.StatusOK || w.Header().Get("Link") != want {
				t.Errorf("%s: got %d with link %q, want %q", url, w.Code, w.Header().Get("Link"), want)
			}
		}
	})
}

// If only the mirror cannot reach a registry, clients must fall back to it without a delay per
// layer.
func TestUnreachableOriginFailsFast(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newFakeRegistry(quirks{})
		pushed := origin.push("team/app", layer(1, 1000))
		m := mirrors(t, 1, origin, false)[0]
		origin.set(func() {
			origin.outage = func(r *http.Request) (*http.Response, error) {
				return nil, errors.Join(sleep(r, 7*time.Second), errors.New("dial timeout"))
			}
		})
		m.get("/v2/team/app/manifests/latest")
		for range 100 {
			began := time.Now()
			if w := m.get("/v2/team/app/blobs/" + digestOf(pushed.blobs[1])); w.Code != http.StatusBadGateway || time.Since(began) > time.Second {
				t.Fatalf("got %d after %v", w.Code, time.Since(began))
			}
			time.Sleep(3 * time.Second)
		}
		if s := m.Status(); len(s.Unreachable) != 1 || s.Unreachable[0].Host != "registry.example" {
			t.Errorf("status names %+v", s.Unreachable)
		}
		origin.set(func() { origin.outage = nil })
		time.Sleep(10 * time.Second)
		checkBody(t, "after the outage", m.get("/v2/team/app/manifests/latest"), pushed.manifest)
		if s := m.Status(); len(s.Unreachable) > 0 {
			t.Errorf("status still names %+v", s.Unreachable)
		}
	})
}
