package delegated_test

import (
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/delegated"
)

// As many lookups as the service accepts exceed the node's capacity, and wait for it.
func TestBurstOfLookups(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes, c := newOverlay(t, 4, tapestry.WithMode(tapestry.ModeClient)), cidOf(t, "content")
		if err := nodes[0].Routing().Provide(t.Context(), c, true); err != nil {
			t.Fatal(err)
		}
		s, provider := serve(t, nodes[3], delegated.Config{Rate: -1}), peerOf(nodes[0]).String()
		var calls sync.WaitGroup
		for range delegated.DefaultRequests {
			calls.Go(func() {
				if r := s.get("/routing/v1/providers/" + c.String()); !strings.Contains(r.body, provider) {
					t.Errorf("got %q", r.body)
				}
			})
		}
		calls.Wait()
	})
}
