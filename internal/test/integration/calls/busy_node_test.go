package calls_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// The messages in flight take a detour, however many there are, and each is delivered once.
func TestNoCallToABusyNodeFailsWithItsLink(t *testing.T) {
	const calls, interval = 300, 10 * time.Millisecond
	for name, breakLink := range map[string]func(c *nodetest.Cluster, from, to *nodetest.Member){
		"cut":    func(c *nodetest.Cluster, from, to *nodetest.Member) { c.Net.Cut(from.Index, to.Index) },
		"closed": func(_ *nodetest.Cluster, from, to *nodetest.Member) { from.Host.Network().ClosePeer(to.Host.ID()) },
	} {
		synctest.Test(t, func(t *testing.T) {
			c := nodetest.NewCluster(t)
			for range 4 {
				c.Add()
			}
			from, to := c.Live[0], c.Live[1]
			var delivered sync.Map
			to.Handle("app", tapestry.HandlerFunc(func(_ context.Context, m tapestry.Message) ([]byte, error) {
				if _, again := delivered.LoadOrStore(string(m.Payload), true); again {
					t.Errorf("%s: message %s was delivered twice", name, m.Payload)
				}
				time.Sleep(2 * interval) // bubble: the test's virtual time
				return m.Payload, nil
			}))
			time.Sleep(nodetest.SettleTime) // bubble: the test's virtual time
			var wg sync.WaitGroup
			for i := range calls {
				wg.Go(func() {
					d, err := from.RouteToNode(t.Context(), to.ID(), "app", fmt.Append(nil, i), tapestry.Exactly)
					if err != nil || string(d.Reply) != fmt.Sprint(i) {
						t.Errorf("%s: message %d: %q, %v", name, i, d.Reply, err)
					}
				})
				if i == calls/2 {
					breakLink(c, from, to)
				}
				time.Sleep(interval) // bubble: the test's virtual time
			}
			wg.Wait()
		})
	}
}
