package tapestry_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry"
)

type streamCloser struct{ tapestry.HandlerFunc }

func (streamCloser) Stream(_ context.Context, _ tapestry.GUID, s network.Stream) { s.Close() }

func TestOpenStreamSpreadsAndFailsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBusyObject(t)
		servers := []*tapestry.Node{b.addServer("near"), b.addServer("near"), b.addServer("near"), b.addServer("far")}
		for _, n := range servers {
			n.Handle("app", streamCloser{})
		}
		expectServers := func(want ...*tapestry.Node) {
			t.Helper()
			got := map[tapestry.ID]int{}
			for range 60 {
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				s, server, err := b.sender.OpenStream(ctx, b.guid, "app")
				cancel()
				if err != nil {
					t.Fatal(err)
				}
				s.Close()
				got[server.ID]++
			}
			for _, n := range want {
				if got[n.ID()] == 0 || len(got) != len(want) {
					t.Errorf("streams went to %v, want %d servers including %v", got, len(want), n.ID())
				}
			}
		}
		expectServers()
		expectServers(servers[:3]...)
		if err := servers[0].UnpublishObject(t.Context(), b.guid, "app"); err != nil {
			t.Fatal(err)
		}
		expectServers(servers[1:3]...)
		b.Kill(servers[1])
		expectServers(servers[2])
	})
}
