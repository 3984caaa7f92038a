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
		{"just in time", "", 0, 0, 2999 * time.Millisecond, 0},
		{"too late", "", 0, 0, 3001 * time.Millisecond, 1},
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
