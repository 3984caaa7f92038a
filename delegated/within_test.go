package delegated_test

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/delegated"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

func TestWithinPrefersTheOriginToDistantStores(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newStoreWorldOn(t, p2ptest.Config{Seed: 1, Latency: func(from, to int) time.Duration {
			if from/2 != to/2 {
				return 80 * time.Millisecond
			}
			return time.Millisecond
		}}, 4)
		w.register(1, "near", "./a")
		w.register(2, "far", "./a", "./b")
		w.pass(time.Second)
		s := serve(t, w.nodes[0], delegated.Config{Origins: map[tapestry.AppID]string{tapestry.ProvidersApp: "http://origin/"}})
		s.CheckRedirect = stayHere
		for _, c := range []struct {
			path   string
			status int
			want   string // in the body, the location or the reason
		}{
			{"objects/.%2Fa?within=10ms", http.StatusOK, "http://near/a"},
			{"objects/.%2Fb?within=10ms", http.StatusNotFound, "no server found nearby"},
			{"nearest/.%2Fa?within=10ms", http.StatusFound, "http://near/a"},
			{"nearest/.%2Fb?within=10ms", http.StatusNotFound, "no server found nearby"},
			{"paths/within=10ms/providers/a", http.StatusFound, "http://near/a"},
			{"paths/within=10ms/providers/b?within=x", http.StatusFound, "http://origin/b?within=x not-nearby"},
			{"paths/within=10/providers/b", http.StatusBadRequest, "such as 10ms"},
			{"objects/.%2Fa?within=10", http.StatusBadRequest, "such as 10ms"},
			{"objects/.%2Fa?within=0", http.StatusBadRequest, "such as 10ms"},
			{"nearest/.%2Fa?within=10ms&a=1;b=100%&timezone=UTC", http.StatusFound, "http://near/a"},
			{"nearest/.%2Fa?a=1;within=10ms", http.StatusBadRequest, "semicolon"},
			{"objects/.%2Fa/watch?within=10ms", http.StatusBadRequest, "does not take"},
		} {
			began := time.Now()
			r := s.get("/tapestry/v1/" + c.path)
			got := r.body + r.header.Get("Location") + " " + r.header.Get("Tapestry-Reason")
			if took := time.Since(began); r.status != c.status || !strings.Contains(got, c.want) || strings.Contains(got, "//far") || took > 20*time.Millisecond {
				t.Errorf("%s: %d %q after %v, want %d with %q", c.path, r.status, got, took, c.status, c.want)
			}
		}
		if r := s.get(pathsURL + "b"); r.header.Get("Location") != "http://far/b" {
			t.Errorf("without within: %+v", r)
		}
		if got := w.call(0, http.StatusOK, "POST", "/tapestry/v1/objects/locate?within=10ms", objectList("./b")); !strings.Contains(got, `"result":"not-nearby"`) {
			t.Errorf("a batch returns %s", got)
		}
	})
}
