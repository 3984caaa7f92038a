package nodes_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

func TestNodesListsAttributes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Greeters(t, p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(12), tapestry.WithZone("eu"))
		for name, value := range map[string]string{"load": "1", "": "1", "a b": "1", "1a": "1", "mode": "x", "zone": "x", "binary": "J\xfcrgen", "long": strings.Repeat("x", 129)} {
			if err := nodes[3].SetAttribute(name, value); (err == nil) != (name == "load") || (err != nil && !errors.Is(err, tapestry.ErrOption)) {
				t.Errorf("%q=%q: %v", name, value, err)
			}
		}
		for i := range 17 {
			if err := nodes[4].SetAttribute(fmt.Sprintf("a%d", i), "1"); (err == nil) != (i < 16) {
				t.Errorf("attribute %d: %v", i, err)
			}
		}
		if err := errors.Join(nodes[4].SetAttribute("a3", ""), nodes[4].SetAttribute("b", "2")); err != nil {
			t.Error(err)
		}
		list, err := nodes[0].Nodes(t.Context(), tapestry.Everybody)
		if err != nil || len(list.Nodes) != 12 || len(list.Missing) > 0 {
			t.Fatalf("%+v, %v", list, err)
		}
		for _, n := range list.Nodes {
			want := map[string]int{nodes[3].ID().String(): 3, nodes[4].ID().String(): 18}[n.ID.String()]
			if len(n.Attributes) != max(want, 2) || n.Attributes["zone"] != "eu" || n.Attributes["mode"] != "server" {
				t.Errorf("%+v", n)
			}
		}
	})
}

// A node that the caller cannot connect to is listed while it runs, and not missed afterwards.
func TestNodesListsCutOffNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.NewCluster(t)
		for range 8 {
			c.Add()
		}
		time.Sleep(nodetest.SettleTime) // bubble: the test's virtual time
		// No other node forwards a multicast to a node that is alone with its first digit.
		at := slices.IndexFunc(c.Live[1:], func(m *nodetest.Member) bool {
			return !slices.ContainsFunc(c.Live, func(o *nodetest.Member) bool { return o != m && o.ID().String()[0] == m.ID().String()[0] })
		})
		caller, cutOff := c.Live[0], c.Live[1+at]
		c.Net.Cut(caller.Index, cutOff.Index)
		c.Net.Cut(cutOff.Index, caller.Index)
		time.Sleep(30 * time.Second) // bubble: the test's virtual time
		if report, err := caller.Multicast(t.Context(), tapestry.Everybody, "app", nil); err != nil || report.Reached != 8 || report.Failed != 0 {
			t.Errorf("multicast: %+v, %v; want 8 reached", report, err)
		}
		wantAll := func() {
			t.Helper()
			if list, err := caller.Nodes(t.Context(), tapestry.Everybody); err != nil || len(list.Nodes) != len(c.Live) || len(list.Missing) > 0 {
				t.Errorf("got %d of %d nodes, missing %v: %v", len(list.Nodes), len(c.Live), list.Missing, err)
			}
		}
		wantAll()
		c.Kill(cutOff)
		time.Sleep(30 * time.Second) // bubble: the test's virtual time
		wantAll()
	})
}
