package neighbormap_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"pgregory.net/rapid"
)

// Contest and YieldsTo must predict the result of Insert. If Contest returns nil for a new node,
// Insert succeeds without an eviction. Otherwise Insert evicts the slot's last entry if and only if
// YieldsTo is true for that entry.
func TestContestPredictsInsert(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		draw := rapid.Custom(func(t *rapid.T) neighbormap.Neighbor {
			return neighbormap.Neighbor{
				ID:  idspace.ID{rapid.ByteRange(0x10, 0x2f).Draw(t, "id")},
				RTT: time.Duration(rapid.IntRange(0, 50).Draw(t, "ms")) * time.Millisecond,
			}
		})
		m := neighbormap.New(idspace.Hex, idspace.ID{}, rapid.IntRange(1, 4).Draw(t, "slot"))
		for _, n := range rapid.SliceOfN(draw, 0, 12).Draw(t, "neighbors") {
			m.Insert(n)
		}
		n := draw.Draw(t, "n")
		slot, had := m.Contest(n.ID), m.Has(n.ID)
		want := !had && (len(slot) == 0 || slot[len(slot)-1].YieldsTo(n.RTT))
		var farthest idspace.ID
		if len(slot) > 0 {
			farthest = slot[len(slot)-1].ID
		}
		if evicted, ok := m.Insert(n); ok != want || (ok && evicted != farthest) {
			t.Fatalf("inserted = %v, want %v; evicted %v, want %v", ok, want, evicted, farthest)
		}
	})
}
