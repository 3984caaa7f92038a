package placement_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// The joiner reports the lost deposits while further pointers are in flight.
func TestHandOverRepairsLossBeforeItEnds(t *testing.T) {
	for _, state := range []env.ConnState{env.Untracked, env.Open} {
		for round := range 10 {
			n := newNet(t, idspace.Hex, 1)
			n.conn.State = state
			root, joiner, other := n.add("a", 1), n.add("b", 1), n.add("c", 1)
			n.rtts[pair(root, joiner)], n.rtts[pair(root, other)] = 100*time.Millisecond, 2*time.Millisecond
			n.connect(root, other)
			n.connect(other, root)
			object := fmt.Sprint("x", round)
			root.publish(object, false)
			for i := range 5 * round {
				other.publish(fmt.Sprint("y", i), false)
			}
			n.run(5 * time.Second)

			began, announced := n.now, false
			n.drops = func(m wire.Message) bool {
				if r, ok := m.(*wire.Refresh); ok {
					announced = (announced || r.HandingOver) && !r.HandedOver
				}
				_, isDeposit := m.(*wire.Deposit)
				return isDeposit && n.now == began
			}
			n.connect(joiner, root)
			n.connect(root, joiner)
			root.pendingHandOvers[joiner.id]++
			root.step(func() { root.placer.OnHandOver(root, &env.HandOver{To: joiner.id, Generation: 1}) })
			n.run(time.Millisecond)
			for i := range 8 {
				other.publish(fmt.Sprint("z", i), false)
			}
			for announced || root.pendingHandOvers[joiner.id] > 0 {
				n.run(time.Millisecond)
			}
			key := pointers.Key{GUID: n.names.ID(object), App: "app"}
			inTime := joiner.store.Find(key, root.id) != nil
			n.run(5 * time.Second)
			if !inTime && joiner.store.Find(key, root.id) != nil {
				t.Errorf("link state %d, round %d: the pointer arrives after the end of the hand-over", state, round)
			}
		}
	}
}
