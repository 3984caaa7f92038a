package integration_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// siteHandler accepts messages and streams.
type siteHandler struct{}

func (siteHandler) Deliver(context.Context, tapestry.Message) ([]byte, error)   { return nil, nil }
func (siteHandler) Stream(_ context.Context, _ tapestry.GUID, s network.Stream) { s.Close() }

// The even and the odd hosts form two sites. Calls reach the local copy within five local round
// trips. At 8 ms, lookups are hedged.
func TestLocalCopyAtLocalSpeed(t *testing.T) {
	t.Parallel()
	for _, apart := range []time.Duration{8 * time.Millisecond, 100 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			latency := func(from, to int) time.Duration {
				if from%2 == to%2 {
					return time.Millisecond / 2
				}
				return apart / 2
			}
			nodes := nodetest.SettledOn(t, p2ptest.Config{Latency: latency}, 8, tapestry.WithTrustedMembers())
			objects := nodetest.GUIDs(12)
			for _, n := range nodes[:2] {
				n.Handle(nodetest.App, siteHandler{})
				for _, g := range objects {
					if err := n.PublishObject(t.Context(), g, nodetest.App); err != nil {
						t.Fatal(err)
					}
				}
			}
			time.Sleep(time.Minute)
			for i, g := range objects {
				checkLocalCalls(t, nodes[2+i%6], g, nodes[i%2].ID())
			}
		})
	}
}

func checkLocalCalls(t *testing.T, n *tapestry.Node, g tapestry.GUID, local tapestry.ID) {
	began := time.Now()
	check := func(call string, r tapestry.Replica, err error) {
		if took := time.Since(began); err != nil || r.ID != local || took > 5*time.Millisecond {
			t.Errorf("%s: server %v after %v, error %v, want %v", call, r.ID, took, err, local)
		}
	}
	for name, option := range map[string]tapestry.LocateOption{"Limit": tapestry.Limit(2), "All": tapestry.All()} {
		began = time.Now()
		found := 0
		for r, err := range n.LocateObject(t.Context(), g, nodetest.App, option) {
			if found == 0 || err != nil {
				check(name, r, err)
			}
			found++
		}
		if found != 2 {
			t.Errorf("%s: found %d of 2 servers", name, found)
		}
	}
	began = time.Now()
	d, err := n.RouteToObject(t.Context(), g, nodetest.App, nil)
	check("RouteToObject", d.Replica, err)
	began = time.Now()
	s, r, err := n.OpenStream(t.Context(), g, nodetest.App, tapestry.Limit(2))
	check("OpenStream", r, err)
	if err == nil {
		s.Reset()
	}
}
