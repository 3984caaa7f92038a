package nodes_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

func TestNodesListsAttributes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Greeters(t, p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(12), tapestry.WithZone("eu"))
		for name, value := range map[string]string{"load": "1", "": "1", "a b": "1", "1a": "1", "mode": "x", "zone": "x", "binary": "J\xfcrgen", "long": strings.Repeat("x", 129)} {
			if err := nodes[3].SetAttribute(name, value); (err == nil) != (name == "load") || err != nil && !errors.Is(err, tapestry.ErrOption) {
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
