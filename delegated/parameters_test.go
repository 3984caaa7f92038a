package delegated_test

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/delegated"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

func TestRoutesHeedOrRefuseEachParameter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n, g := newOverlay(t, 1)[0], tapestry.GUIDFromBytes([]byte("object"))
		s := serve(t, n, delegated.Config{Token: "token"})
		list := fmt.Sprintf(`{"objects": [%q]}`, g)
		inB := fmt.Sprintf(`{"app": "b", "objects": [%q]}`, g)
		object, providers := "/tapestry/v1/objects/"+g.String(), "/routing/v1/providers/"+cidOf(t, "x").String()
		for _, step := range []struct {
			method, path, body string
			status             int
			app                tapestry.AppID // of the object afterwards
		}{
			{"POST", "/tapestry/v1/objects?app=a", inB, 400, ""},
			{"POST", "/tapestry/v1/objects?app=", list, 400, ""},
			{"POST", "/tapestry/v1/objects?app=a;b", list, 400, ""},
			{"POST", "/tapestry/v1/objects?zone=eu", list, 400, ""},
			{"POST", "/tapestry/v1/objects?app=a&cache=1", list, 200, "a"},
			{"POST", "/tapestry/v1/objects/locate?app=a", inB, 400, "a"},
			{"GET", object + "?app=a&limit=1", "", 200, "a"},
			{"GET", object + "?app=a&filter-addrs=tcp", "", 400, "a"},
			{"POST", "/tapestry/v1/objects/withdraw?app=a", list, 200, ""},
			{"POST", "/tapestry/v1/objects?app=b", inB, 200, "b"},
			{"POST", "/tapestry/v1/objects/withdraw", inB, 200, ""},
			{"PUT", "/tapestry/v1/stores/s?app=a", `{"url": "http://store.test/", "check": "none"}`, 400, ""},
			{"POST", "/tapestry/v1/stores/s/objects?app=a", list, 400, ""},
			{"GET", providers + "?app=a", "", 400, ""},
			{"GET", providers + "?local=true", "", 400, ""},
			{"GET", providers + "?app=providers&filter-addrs=tcp", "", 200, ""},
			// Only an absent object has status 404.
			{"GET", object, "", 404, ""},
			{"GET", object + "/", "", 400, ""},
			{"GET", "/tapestry/v1/object/" + g.String(), "", 400, ""},
			{"GET", "/tapestry/v1/nearest/dir/file", "", 400, ""},
			{"GET", "/api" + providers, "", 400, ""},
			{"DELETE", object, "", 405, ""},
		} {
			r := s.request(step.method, step.path, step.body, "Authorization: Bearer token")
			if app := maps.Collect(n.Published())[g]; r.status != step.status || app != step.app {
				t.Errorf("%+v: %d %s; published in %q", step, r.status, r.body, app)
			}
		}
	})
}

func TestAnnouncementsWaitAndRefusalsAreCounted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		registry := prometheus.NewRegistry()
		n := newOverlay(t, 1, tapestry.WithDatastore(nodetest.NewDisk()), tapestry.WithGuests(10))[0]
		h, err := delegated.New(n, delegated.Config{Rate: 10, Registry: registry})
		if err != nil {
			t.Fatal(err)
		}
		status := func(method, path, body string) int {
			w := httptest.NewRecorder()
			h.ServeHTTP(w, httptest.NewRequest(method, path, strings.NewReader(body)))
			return w.Code
		}
		lookup, began := "/routing/v1/providers/"+cidOf(t, "x").String(), time.Now()
		var announcing sync.WaitGroup
		for range 16 {
			announcing.Go(func() {
				for range 10 {
					if got := status("PUT", providePath, `{"Providers": []}`); got != http.StatusOK {
						t.Errorf("an announcement has status %d", got)
					}
				}
			})
		}
		time.Sleep(3 * time.Second)
		if got := status("GET", lookup, ""); got != http.StatusOK {
			t.Errorf("a lookup among announcements has status %d", got)
		}
		announcing.Wait()
		if took := time.Since(began); took < 12*time.Second || took > 30*time.Second {
			t.Errorf("160 announcements at 10 per second took %v", took)
		}
		for status("GET", "/tapestry/v1/node", "") == http.StatusOK {
		}
		status("GET", lookup, "")
		counts := requestCounts(t, registry)
		if !slices.Contains(counts, "GET /routing/v1/ 429: 1") || !slices.Contains(counts, "GET /tapestry/v1/node 429: 1") {
			t.Errorf("counted %q", counts)
		}
	})
}

// Keep-alives must not add lines that are empty, or that a client could take for a change.
func TestWatchSendsKeepAlives(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := serve(t, newOverlay(t, 1)[0], delegated.Config{})
		resp, err := s.Get(base + "/tapestry/v1/objects/" + tapestry.GUID{1}.String() + "/watch")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		var body strings.Builder
		for err == nil {
			began := time.Now()
			_, err = io.CopyN(&body, resp.Body, 1)
			if silence := time.Since(began); silence > 15*time.Second {
				t.Fatalf("nothing arrives for %v", silence)
			}
		}
		lines := strings.Split(body.String(), "\n")
		if err != io.EOF || len(lines) != 3 || strings.TrimLeft(lines[1], " ") != lines[0] || lines[2] != "" {
			t.Errorf("%q, %v", lines, err)
		}
	})
}
