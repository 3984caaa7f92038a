package urlcache

import (
	"net/http"
	"net/url"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

func TestRefusalThatHidesASuccessIsDurable(t *testing.T) {
	t.Parallel()
	success := representation{Status: http.StatusOK, Digest: "d", Format: recordFormat, time: time.Now()}
	expired := success
	expired.time = time.Now().Add(-2 * time.Hour)
	put := func(s *responses.Store, u *request, e representation) {
		if _, err := s.Put(responses.Name{Digest: u.name}, encode(e)); err != nil {
			t.Fatal(err)
		}
	}
	for name, c := range map[string]struct {
		setup   func(*request)
		mayLose bool
	}{
		"nothing":          {func(*request) {}, true},
		"a peer's refusal": {func(u *request) { u.add(representation{Status: http.StatusNotFound}, true) }, true},
		"a peer's success": {func(u *request) { u.add(success, true) }, false},
		"a stored success": {func(u *request) { put(u.cache.Records, u, success) }, false},
		"an expired one":   {func(u *request) { put(u.cache.Records, u, expired) }, false},
		"a pinned one":     {func(u *request) { put(u.cache.Pinned, u, success) }, false},
		"a grant":          {func(u *request) { u.principal = "customer" }, false},
	} {
		u := &request{cache: new(Cache)}
		for _, s := range []**responses.Store{&u.cache.Records, &u.cache.Pinned} {
			var err error
			if *s, err = responses.Open(t.TempDir(), time.Hour, 1<<20); err != nil {
				t.Fatal(err)
			}
		}
		u.Target = &url.URL{Scheme: "https", Host: "origin.example", Path: "/f"}
		u.name = u.nameOf(resourceRecord, u.anonymous, "")
		c.setup(u)
		if got := u.replacesNothing(u.name); got != c.mayLose {
			t.Errorf("a 404 that hides %s may be lost: %v", name, got)
		}
	}
}
