package messaging_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// Hundreds of messages from one neighbor are handled concurrently. None is refused, although the
// handler is slow.
func TestRouteToNodeHandlesMessagesConcurrently(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Overlay(t, p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(2), nil)
		nodes[1].Handle(app, tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) {
			time.Sleep(time.Second)
			return nil, nil
		}))
		var calls sync.WaitGroup
		for range 400 {
			calls.Go(func() {
				if _, err := nodes[0].RouteToNode(t.Context(), nodes[1].ID(), app, nil, tapestry.Exactly); err != nil {
					t.Error(err)
				}
			})
		}
		calls.Wait()
	})
}
