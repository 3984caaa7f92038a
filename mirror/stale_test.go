package mirror_test

import (
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func (m *machine) staleResponses(t *testing.T) (n int) {
	t.Helper()
	families, err := m.metrics.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() == "tapestry_mirror_stale_responses_total" {
			n += int(f.Metric[0].Counter.GetValue())
		}
	}
	return n
}

// A tag is stale only if the origin does not respond to the request for it, whatever has happened
// to other requests.
func TestRespondingOriginDecides(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, stuck    string
		count          int
		after, latency time.Duration
		stale          int
	}{
		{"another tag hangs", "other", 1, 3600 * time.Millisecond, 400 * time.Millisecond, 0},
		{"the same tag hangs", "latest", 1, time.Second, 400 * time.Millisecond, 0},
		{"another tag has timed out", "other", 1, 31 * time.Second, 400 * time.Millisecond, 0},
		{"many tags hang", "other", 300, 4 * time.Second, 400 * time.Millisecond, 0},
		{"another tag hangs, and this one is slow", "other", 1, 24 * time.Second, 4 * time.Second, 0},
		{"another tag has timed out, and this one is slow", "other", 1, 31 * time.Second, 4 * time.Second, 0},
		{"just in time", "", 0, 0, 24999 * time.Millisecond, 0},
		{"too late", "", 0, 0, 25001 * time.Millisecond, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const tags = "/v2/" + fakeHost + "/team/app/manifests/"
				origin := newFakeRegistry(quirks{})
				old := origin.push("team/app", layer(1, 1000))
				m := mirrors(t, 1, origin, false)[0]
				mustPull(t, "at first", containerd, m, "team/app", "latest", old)
				versions := []image{origin.push("team/app", layer(2, 1000)), old}
				origin.set(func() { origin.outage = outages[len(outages)-1].respond })
				var stuck sync.WaitGroup
				defer stuck.Wait()
				for i := range c.count {
					stuck.Go(func() { m.head(tags + strings.Replace(c.stuck, "other", strconv.Itoa(i), 1)) })
				}
				synctest.Wait()
				origin.set(func() {
					origin.outage = func(r *http.Request) (*http.Response, error) { return nil, sleep(r, c.latency) }
				})
				time.Sleep(c.after)
				checkBody(t, "tag", m.request(tags+"latest", ""), versions[c.stale].manifest)
				if got := m.staleResponses(t); got != c.stale {
					t.Errorf("counted %d stale responses, want %d", got, c.stale)
				}
			})
		})
	}
}

func TestSlowOriginRefusesRevokedPassword(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newFakeRegistry(quirks{})
		secret, all := origin.push("private/app", layer(1, 1000)), mirrors(t, 3, origin, false)
		for _, m := range all {
			mustPull(t, "at first", containerdAlice, m, "private/app", "latest", secret)
		}
		origin.set(func() {
			origin.revoked = true
			origin.outage = func(r *http.Request) (*http.Response, error) { return nil, sleep(r, 4*time.Second) }
		})
		for i, path := range []string{"manifests/latest", "manifests/" + digestOf(secret.manifest), "blobs/" + digestOf(secret.blobs[1])} {
			if w := all[i].request("/v2/"+fakeHost+"/private/app/"+path, aliceBasic); w.Code != http.StatusUnauthorized {
				t.Errorf("%s: status %d", path, w.Code)
			}
		}
	})
}

// Only the first request in a hang waits long, and one response ends that.
func TestSilentOriginIsAwaitedOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const tag = "/v2/" + fakeHost + "/team/app/manifests/latest"
		origin := newFakeRegistry(quirks{})
		old, m := origin.push("team/app", layer(1, 1000)), mirrors(t, 1, origin, false)[0]
		mustPull(t, "at first", containerd, m, "team/app", "latest", old)
		origin.set(func() { origin.outage = outages[len(outages)-1].respond })
		for _, limit := range []time.Duration{26 * time.Second, 4 * time.Second, 4 * time.Second, 4 * time.Second} {
			began := time.Now()
			checkBody(t, "in the hang", m.request(tag, ""), old.manifest)
			if took := time.Since(began); took > limit {
				t.Errorf("it took %v, want at most %v", took, limit)
			}
		}
		origin.set(func() { origin.outage = nil })
		m.request(tag, "")
		moved := origin.push("team/app", layer(2, 1000))
		origin.set(func() {
			origin.outage = func(r *http.Request) (*http.Response, error) { return nil, sleep(r, 4*time.Second) }
		})
		checkBody(t, "afterwards", m.request(tag, ""), moved.manifest)
	})
}
