package node_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// uncovered checks each leaf set's covered span, the arc on which the set claims to contain every
// live node. It returns the number of leaf sets that have members outside their covered span.
func (n *net) uncovered() (incomplete int) {
	n.t.Helper()
	for _, h := range n.hosts {
		if h.down {
			continue
		}
		leaves := h.node.Tables().Leaves
		if !leaves.Complete() {
			incomplete++
		}
		for _, id := range n.alive() {
			if id != h.id && leaves.Covered(id, id) && !leaves.Has(id) {
				n.t.Errorf("%s does not know %s, which is within its covered span: %v", h.id.Short(), id.Short(), leaves)
			}
		}
	}
	return incomplete
}

// When half of the nodes die at once, leaf sets are refilled from the neighbor map and miss some
// live nodes. A leaf set's covered span, which it claims to be complete, must not include a missed
// node.
func TestCoveredSpansHaveNoGaps(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Seeds(1, sizetest.Of(1, 2, 3)), func(t *testing.T, seed uint64) {
		n := newNet(t, seed)
		n.config = func(c *node.Config) { c.LeafSide = 4 }
		n.overlay(60)
		n.run(30 * time.Second)
		if left := n.uncovered(); left > 0 {
			t.Errorf("seed %d: %d of 60 nodes have leaf set members beyond the covered span", seed, left)
		}
		for i, h := range n.hosts {
			h.down = i%2 == 0
		}
		for range 60 {
			n.run(time.Second)
			n.uncovered()
		}
		if left := n.uncovered(); left > 0 {
			t.Errorf("seed %d: %d of 30 nodes have leaf set members beyond the covered span, a minute after the others died", seed, left)
		}
		n.check(5)
	})
}
