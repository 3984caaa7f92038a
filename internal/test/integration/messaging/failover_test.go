package messaging_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// A lookup normally ends soon after the first replies. If the caller excludes every server in those
// replies, the lookup must continue and find the other servers.
func TestLocateFindsFarServerIfNearIsExcluded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Greeters(t, p2ptest.NewNet(t, p2ptest.Config{
			Seed: 1, Latency: func(int, int) time.Duration { return 100 * time.Millisecond },
		}).Hosts(sizetest.Of(12, 24, 24)))
		near, far := nodes[1], nodes[2]
		for i := range 20 {
			g := tapestry.GUIDFromBytes(fmt.Append(nil, i))
			for _, n := range []*tapestry.Node{near, far} {
				if err := n.PublishObject(t.Context(), g, "greeter"); err != nil {
					t.Fatal(err)
				}
			}
			for r, err := range near.LocateObject(t.Context(), g, "greeter", tapestry.Without(near.ID())) {
				if err != nil || r.ID != far.ID() {
					t.Errorf("%v, %v", r.ID, err)
				}
			}
		}
	})
}

// If the nearest server has no handler, the message fails over to a far server. Only the roots know
// that server, and their replies arrive later.
func TestRouteToObjectFailsOverToFarServer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Greeters(t, p2ptest.NewNet(t, p2ptest.Config{
			Seed: 1, Latency: func(int, int) time.Duration { return 100 * time.Millisecond },
		}).Hosts(24))
		refusing, serving := nodes[:12], nodes[12:]
		for _, n := range refusing {
			n.Handle("greeter", nil)
		}
		for i := range 20 {
			g := tapestry.GUIDFromBytes(fmt.Append(nil, i))
			for _, n := range []*tapestry.Node{refusing[i%12], serving[i%12]} {
				if err := n.PublishObject(t.Context(), g, "greeter"); err != nil {
					t.Fatal(err)
				}
			}
			for _, from := range []*tapestry.Node{refusing[i%12], nodes[(i+3)%24], nodes[(i+9)%24]} {
				if _, err := from.RouteToObject(t.Context(), g, "greeter", nil); err != nil {
					t.Error(err)
				}
			}
		}
	})
}
