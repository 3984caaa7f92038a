package delegated_test

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/delegated"
)

// An object whose only server is unresponsive is reported as unavailable (503), not as absent,
// because the server may return. The server is not listed as a provider.
func TestLocateWithUnresponsiveServer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := newOverlay(t, 5)
		s, content := serve(t, nodes[0], delegated.Config{}), cidOf(t, "content")
		guid := tapestry.GUIDFromMultihash(content.Hash())
		if err := nodes[3].PublishObject(t.Context(), guid, tapestry.ProvidersApp); err != nil {
			t.Fatal(err)
		}
		if r := s.get("/tapestry/v1/objects/" + content.String()); r.status != http.StatusOK {
			t.Fatalf("published: %d %s", r.status, r.body)
		}
		if err := nodes[3].Close(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Minute) // bubble: the server's pointers expire
		r := s.get("/tapestry/v1/objects/" + content.String())
		if r.status != http.StatusServiceUnavailable || !strings.Contains(r.body, nodes[3].ID().String()) {
			t.Errorf("its server is gone: %d %s", r.status, r.body)
		}
		if r := s.get("/routing/v1/providers/" + content.String()); r.status != http.StatusOK || strings.Contains(r.body, peerOf(nodes[3]).String()) {
			t.Errorf("providers: %d %s", r.status, r.body)
		}
	})
}
