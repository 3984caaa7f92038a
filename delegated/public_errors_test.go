package delegated_test

import (
	"io/fs"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/failstore"
	dssync "github.com/ipfs/go-datastore/sync"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/delegated"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// secretPath is a local path that only the operator may see.
const secretPath = "/home/alice/state"

// /readyz reports that a join has failed, but only FullReadiness reveals the underlying error.
func TestReadinessHidesErrorDetails(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Host()
		n := nodetest.New(t, h, tapestry.WithSeeds(tapestry.SeedFile{Path: secretPath}))
		if err := n.Join(t.Context()); err == nil {
			t.Fatal("Join succeeded without a seed file")
		}
		r := serve(t, n, delegated.Config{}).get("/readyz")
		if r.status != http.StatusServiceUnavailable || strings.Contains(r.body, secretPath) || !strings.Contains(r.body, "join an overlay has failed") {
			t.Errorf("the public gets %d %s", r.status, r.body)
		}
		w := httptest.NewRecorder()
		delegated.FullReadiness(n).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/readyz", nil))
		if w.Code != http.StatusServiceUnavailable || !strings.Contains(w.Body.String(), secretPath) {
			t.Errorf("operators get %d %s", w.Code, w.Body)
		}
	})
}

// An error response reports a datastore failure without revealing the datastore's path.
func TestErrorsHidePathsFromClients(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var broken atomic.Bool
		store := failstore.NewFailstore(dssync.MutexWrap(datastore.NewMapDatastore()), func(string) error {
			if broken.Load() {
				return &fs.PathError{Op: "write", Path: secretPath, Err: fs.ErrPermission}
			}
			return nil
		})
		n := newOverlay(t, 1, tapestry.WithDatastore(store))[0]
		s := serve(t, n, delegated.Config{Token: "sesame"})
		broken.Store(true)
		r := s.request(http.MethodPost, "/tapestry/v1/objects", `{"objects": ["`+cidOf(t, "x").String()+`"]}`, "Authorization: Bearer sesame")
		if strings.Contains(r.body, secretPath) || !strings.Contains(r.body, "datastore") {
			t.Errorf("%d %s", r.status, r.body)
		}
		broken.Store(false)
		time.Sleep(time.Minute) // bubble: virtual time
	})
}
