package join_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// Nodes that were cut off report that, and are one overlay again within ten seconds of the
// network's return.
func TestReconnectAfterOutage(t *testing.T) {
	t.Parallel()
	const count = 6
	for name, group := range map[string]func(i int) int{
		"all hosts":  func(i int) int { return i },
		"one member": func(i int) int { return map[int]int{2: 1}[i] },
		"a client":   func(i int) int { return i / (count - 1) },
		"two sites":  func(i int) int { return i / 2 % 2 },
	} {
		for _, outage := range []time.Duration{45 * time.Second, 150 * time.Second} {
			t.Run(fmt.Sprint(name, " for ", outage), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
					nodes := nodetest.Overlay(t, net.Hosts(count, tapestry.HostOptions(tapestry.DefaultMaxLinks)), func(i int) []tapestry.Option {
						return []tapestry.Option{tapestry.WithMode([]tapestry.Mode{tapestry.ModeServer, tapestry.ModeClient}[i/(count-1)])}
					})
					for _, n := range nodes {
						serveZeros(t, n, 10)
					}
					time.Sleep(time.Minute)
					between := func(change func(from, to int)) {
						for i := range count * count {
							if group(i/count) != group(i%count) {
								change(i/count, i%count)
							}
						}
					}
					between(net.Cut)
					time.Sleep(outage)
					for i, n := range nodes {
						if s := n.Status(); s.Links == 0 && (s.Ready || !s.Isolated) || s.Links > 0 && s.Isolated {
							t.Errorf("node %d has %d links, but is ready: %v, isolated: %v", i, s.Links, s.Ready, s.Isolated)
						}
					}
					between(net.Heal)
					time.Sleep(10 * time.Second)
					for i, n := range nodes {
						if list, err := n.Nodes(t.Context(), tapestry.Everybody); err != nil || len(list.Nodes) != count || !n.Status().Ready {
							t.Errorf("node %d lists %d nodes, and has the troubles %q: %v", i, len(list.Nodes), n.Status().Troubles, err)
						}
					}
					checkAllPairs(t, "after the outage", nodes)
				})
			})
		}
	}
}

func TestLastNodeIsNotIsolated(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Greeters(t, p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(2))
		if err := nodes[1].Shutdown(t.Context()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if s := nodes[0].Status(); !s.Ready || s.Isolated {
			t.Errorf("%+v", s)
		}
	})
}
