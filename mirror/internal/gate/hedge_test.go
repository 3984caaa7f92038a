package gate

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

// hang is a call to an origin that does not respond.
func hang(ctx context.Context) (struct{}, error) {
	<-ctx.Done()
	return struct{}{}, ctx.Err()
}

// disconnect awaits c as a client does that closes its connection.
func disconnect(t *testing.T, c *call[struct{}]) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	c.await(ctx, origin.MinWait, func(error) bool { return false })
	synctest.Wait()
}

func TestCallsWithoutClientsAreBounded(t *testing.T) {
	for _, c := range []struct{ size, calls, want int }{
		{0, 1, 1},
		{0, maxCalls, maxCalls},
		{0, maxCalls + 1, maxCalls},
		{callBytes - 1, maxCalls + 1, maxCalls},
		{callBytes, maxCalls, maxCalls / 2},
		{1 << 20, 100, 15},
		{maxCalls * callBytes, 1, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := &Gate{group: job.NewGroup(), silence: origin.NewSilence()}
			defer g.group.Stop()
			running := 0
			for range c.calls {
				abandoned := start(g, "hub", c.size, hang)
				disconnect(t, abandoned)
				if !abandoned.finished() {
					running++
				}
			}
			if running != c.want {
				t.Errorf("%d of %d calls of %d bytes go on, want %d", running, c.calls, c.size, c.want)
			}
		})
	}
}

func TestSharedCallEndsWithItsLastClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &Gate{group: job.NewGroup(), silence: origin.NewSilence()}
		defer g.group.Stop()
		c := start(g, "hub", maxCalls*callBytes, hang)
		if !c.join() {
			t.Fatal("a second client cannot join")
		}
		disconnect(t, c)
		if c.finished() {
			t.Fatal("the call was canceled while a client waited")
		}
		disconnect(t, c)
		if !c.finished() || c.join() || g.calls.add("hub", 0) != 0 {
			t.Errorf("without clients: finished %t, %d waiters, %d calls", c.finished(), c.waiters, g.calls.add("hub", 0))
		}
	})
}
