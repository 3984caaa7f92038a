package delegated_test

import (
	"bufio"
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/delegated"
)

// sendPartialBody announces a body of size bytes but sends only the first byte. It returns the
// status of the response and the time until the response arrived.
func (s *service) sendPartialBody(method, path string, size int) (status int, took time.Duration) {
	s.t.Helper()
	c, err := s.listener.dial(s.t.Context(), "", "")
	if err != nil {
		s.t.Fatal(err)
	}
	defer c.Close()
	began := time.Now()
	if err := c.SetDeadline(began.Add(time.Hour)); err != nil {
		s.t.Fatal(err)
	}
	fmt.Fprintf(c, "%s %s HTTP/1.1\r\nHost: tapestry.test\r\nContent-Length: %d\r\n\r\n{", method, path, size)
	r, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		s.t.Fatalf("%s %s: %v after %v", method, path, err, time.Since(began))
	}
	defer r.Body.Close()
	return r.StatusCode, time.Since(began)
}

// A request that will be rejected regardless of its body is rejected before the body arrives.
func TestRejectionDoesNotWaitForBody(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := serve(t, newOverlay(t, 1)[0], delegated.Config{})
		for _, c := range []struct {
			method, path string
			status       int
		}{
			{http.MethodPut, providePath, http.StatusNotImplemented}, // the node accepts no delegated providers
			{http.MethodPost, "/tapestry/v1/objects", http.StatusForbidden},
		} {
			if status, took := s.sendPartialBody(c.method, c.path, 4<<20); status != c.status || took > time.Second {
				t.Errorf("%s %s: %d after %v, want %d immediately", c.method, c.path, status, took, c.status)
			}
		}
	})
}

// A request body must arrive within 30 s, even if the server has no read timeout. A server's own
// read timeout takes precedence.
func TestBodyReadTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := newOverlay(t, 1, tapestry.WithDatastore(dssync.MutexWrap(datastore.NewMapDatastore())), tapestry.WithGuests(40))
		cfg := delegated.Config{Token: "secret"}
		for name, limits := range map[string]func(*http.Server){
			"NewServer": func(*http.Server) {}, "no limits": func(s *http.Server) { *s = http.Server{Handler: s.Handler} },
		} {
			s := serve(t, nodes[0], cfg, limits)
			if status, took := s.sendPartialBody(http.MethodPut, providePath, 100); status != http.StatusRequestTimeout || took > 31*time.Second {
				t.Errorf("%s: %d after %v", name, status, took)
			}
		}
		strict := serve(t, nodes[0], cfg, func(s *http.Server) { s.ReadTimeout = 10 * time.Second })
		if status, took := strict.sendPartialBody(http.MethodPut, providePath, 100); status != http.StatusRequestTimeout || took > 11*time.Second {
			t.Errorf("a server that allows 10 s: %d after %v", status, took)
		}
	})
}
