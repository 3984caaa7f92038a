package integration_test

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/routing"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// checkMisses makes each call that can report an absence. All must promptly do so or, if why is not
// empty, fail with an ErrUnknown that gives this reason.
func checkMisses(t *testing.T, m *nodetest.Member, why, except string) {
	t.Helper()
	ctx, g := t.Context(), nodetest.Object(-1)
	before := m.Status()
	x, err := m.Explain(ctx, g, app)
	nodetest.Replicas(t, m.Node, g)
	counted := m.Status().Lookups[x.Answer] - before.Lookups[x.Answer]
	if err != nil || counted == 0 || !strings.Contains(x.Reason, why) || !strings.Contains(before.Doubt, why) || (why == "" && x.Reason+before.Doubt != "") {
		t.Errorf("Explain gives the reason %q, %v, and Status %q; %d lookups are %s", x.Reason, err, before.Doubt, counted, x.Answer)
	}
	for name, call := range map[string]func() error{
		"LocateObject":  func() error { return nodetest.ErrorOf(nodetest.Replicas(t, m.Node, g)) },
		"Fresh":         func() error { return nodetest.ErrorOf(nodetest.Replicas(t, m.Node, g, tapestry.Fresh())) },
		"RouteToObject": func() error { return nodetest.ErrorOf(m.RouteToObject(ctx, g, app, nil)) },
		"RouteToAll":    func() error { return nodetest.ErrorOf(m.RouteToAll(ctx, g, app, nil)) },
		"GetValue":      func() error { return nodetest.ErrorOf(m.Routing().GetValue(ctx, "/test/none")) },
		"OpenStream": func() error {
			_, _, err := m.OpenStream(ctx, g, app)
			return err
		},
		"WatchObject": func() error {
			for _, err := range m.WatchObject(ctx, g, app) {
				return cmp.Or(err, tapestry.ErrNotFound)
			}
			return nil
		},
	} {
		if name == except {
			continue
		}
		began := time.Now()
		err := call()
		ok := errors.Is(err, tapestry.ErrNotFound) || errors.Is(err, routing.ErrNotFound)
		if why != "" {
			ok = !ok && errors.Is(err, tapestry.ErrUnknown) && nodetest.ErrorContains(err, why)
		}
		if took := time.Since(began); !ok || took >= 1500*time.Millisecond {
			t.Errorf("%s at node %d after %v: %v", name, m.Index, took, err)
		}
	}
}

func TestAbsenceIsTheSameForAllCalls(t *testing.T) {
	visit := func(c *nodetest.Cluster) {
		for range 6 {
			m := c.Add()
			sleep(time.Second)
			c.Kill(m)
		}
	}
	for name, test := range map[string]struct {
		members int
		event   func(*nodetest.Cluster)
		why     string // at the last node
	}{
		"one crash": {4, func(c *nodetest.Cluster) { c.Kill(c.Live[0]) }, ""},
		"visitors":  {1, visit, ""},
		"cut off":   {4, func(c *nodetest.Cluster) { c.Partition(c.Live[3]) }, "has lost all its neighbors"},
		"minority":  {5, func(c *nodetest.Cluster) { c.Partition(c.Live[3:]...) }, "cannot reach most of its neighbors"},
		"all have left": {3, func(c *nodetest.Cluster) {
			c.Shutdown(c.Live[0])
			c.Shutdown(c.Live[0])
		}, ""},
		"last survivor": {2, func(c *nodetest.Cluster) {
			c.Kill(c.Live[0])
			sleep(absence.IsolationTime)
		}, ""},
		"restart alone": {2, func(c *nodetest.Cluster) {
			m := c.Live[0]
			c.Kill(m)
			c.Kill(c.Live[0])
			c.RestartWithoutSeeds(m, m.Disk)
		}, "none of its former neighbors"},
		"restart alone after visitors": {1, func(c *nodetest.Cluster) {
			visit(c)
			sleep(time.Minute)
			m := c.Live[0]
			c.Shutdown(m)
			c.Restart(m, m.Disk)
		}, ""},
		"restarts in a minority": {5, func(c *nodetest.Cluster) {
			for range 3 {
				c.Kill(c.Live[0])
			}
			for range 2 {
				sleep(time.Minute)
				m := c.Live[1]
				c.Shutdown(m)
				c.Restart(m, m.Disk)
			}
		}, "this node cannot reach most"},
		"restart after visitors": {2, func(c *nodetest.Cluster) {
			visit(c)
			sleep(time.Minute)
			m := c.Live[0]
			c.Shutdown(m)
			c.Restart(m, m.Disk)
		}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, test.members, func(t *testing.T, c *nodetest.Cluster) {
				sleep(time.Minute)
				test.event(c)
				sleep(time.Minute) // An isolated node refuses its own requests for a minute after the loss.
				checkMisses(t, c.Live[len(c.Live)-1], test.why, "RouteToAll")
				sleep(time.Minute)
				checkMisses(t, c.Live[len(c.Live)-1], test.why, "")
				if m := c.Live[len(c.Live)-1]; nodetest.HasCondition(m.Node, "minority") != strings.Contains(name, "minority") {
					t.Errorf("conditions: %v", m.Status().Conditions)
				}
			})
		})
	}
}

// A restarted node dials a former neighbor that is gone. A fresh lookup outlasts that, and does not
// even wait if the node knew of the departure.
func TestFreshLookupAfterRestart(t *testing.T) {
	for _, knew := range []bool{true, false} {
		t.Run(fmt.Sprint("knew=", knew), func(t *testing.T) {
			withCluster(t, 5, func(t *testing.T, c *nodetest.Cluster) {
				server, first, second := c.Live[0], c.Live[1], c.Live[2]
				check(t, server.PublishObject(t.Context(), nodetest.Object(0), app))
				sleep(time.Minute)
				c.Shutdown(first)
				c.Shutdown(second)
				m := first
				if knew {
					m = second
				}
				m, began := c.Restart(m, m.Disk), time.Now()
				_, err := nodetest.Replicas(t, m.Node, nodetest.Object(0), tapestry.Fresh())
				if took := time.Since(began); err != nil || (knew && took > 2*time.Second) {
					t.Errorf("after %v: %v", took, err)
				}
			})
		})
	}
}
