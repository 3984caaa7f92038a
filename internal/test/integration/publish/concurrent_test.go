package publish_test

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"

	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// Concurrent PublishObject calls share signatures and messages. Without this batching, many of 3000
// concurrent publishes time out.
func TestPublishConcurrently(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		opt     tapestry.Option
		objects int
	}{
		"batched":  {tapestry.WithDatastore(dssync.MutexWrap(datastore.NewMapDatastore())), sizetest.Of(1000, 3000, 3000)},
		"separate": {tapestry.WithSeparatePublishes(), 200},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				nodes := nodetest.Greeters(t, p2ptest.NewNet(t, p2ptest.Config{
					Seed: 1, Latency: func(int, int) time.Duration { return 10 * time.Millisecond },
				}).Hosts(12), c.opt)
				began := time.Now()
				var calls sync.WaitGroup
				for i := range c.objects {
					calls.Go(func() {
						if err := nodes[3].PublishObject(t.Context(), tapestry.GUIDFromBytes(fmt.Append(nil, i)), "greeter"); err != nil {
							t.Error(err)
						}
					})
				}
				calls.Wait()
				if took := time.Since(began); took > 500*time.Millisecond {
					t.Errorf("it took %v", took)
				}
				published := 0
				for range nodes[3].Published() {
					published++
				}
				if published != c.objects {
					t.Errorf("%d objects are published", published)
				}
				for i := range 50 {
					g := tapestry.GUIDFromBytes(fmt.Append(nil, i*c.objects/50))
					if _, err := nodes[i%12].RouteToObject(t.Context(), g, "greeter", nil); err != nil {
						t.Error(err)
					}
				}
			})
		})
	}
}
