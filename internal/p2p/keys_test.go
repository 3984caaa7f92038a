package p2p

import (
	"encoding/binary"
	"slices"
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// The node has as many links as it may by default.
func BenchmarkKeys(b *testing.B) {
	id := func(i int) idspace.ID { return idspace.Hash(binary.AppendVarint(nil, int64(i))) }
	k := Keys{self: id(0), active: true}
	for i := range 160 {
		k.members = append(k.members, id(i))
	}
	slices.SortFunc(k.members, idspace.Compare)
	b.Run("IsRoot", func(b *testing.B) {
		for b.Loop() {
			k.IsRoot(k.self)
		}
	})
	b.Run("Closest", func(b *testing.B) {
		for i := 0; b.Loop(); i++ {
			k.Closest(k.members[i%len(k.members)], 3)
		}
	})
}
