package membership

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

func TestFullUnreachableSetTakesANewSlot(t *testing.T) {
	for _, c := range []struct {
		before, after int
		id            idspace.ID
	}{
		{maxUnreachable - 1, maxUnreachable - 1, idspace.ID{0x20}},
		{maxUnreachable, maxUnreachable - 1, idspace.ID{0x20}},
		{maxUnreachable, maxUnreachable, idspace.ID{0x11}},
	} {
		u := &unreachableSet{tables: &surrogate.Tables{Space: idspace.Hex}, nodes: map[idspace.ID]unreachableNode{}}
		for i := range c.before {
			id := idspace.ID{0x10, byte(i)}
			u.nodes[id], u.tables.Away = unreachableNode{}, append(u.tables.Away, id)
		}
		u.makeRoomFor(c.id)
		if len(u.nodes) != c.after {
			t.Errorf("%d nodes and %s: %d remain, want %d", c.before, c.id.Short(), len(u.nodes), c.after)
		}
	}
}
