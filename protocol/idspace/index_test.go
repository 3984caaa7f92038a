package idspace_test

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"pgregory.net/rapid"
)

type entry struct{ id idspace.ID }

func (e *entry) Key() *idspace.ID { return &e.id }

// TestIndexMatchesMap applies random operations to an Index and to a Go map, and compares them.
// Many of the IDs share a prefix.
func TestIndexMatchesMap(t *testing.T) {
	idOf := func(b byte) idspace.ID { return idspace.ID{0: b % 7, 19: b} }
	rapid.Check(t, func(t *rapid.T) {
		var index idspace.Index[*entry]
		model := map[byte]*entry{}
		for range rapid.IntRange(1, 100).Draw(t, "steps") {
			n := rapid.ByteRange(0, 40).Draw(t, "n")
			if rapid.IntRange(0, 2).Draw(t, "set") > 0 {
				model[n] = &entry{idOf(n)}
				index.Set(model[n])
			} else {
				delete(model, n)
				index.Delete(idOf(n))
			}
			if index.Len() != len(model) {
				t.Fatalf("Len = %d, want %d", index.Len(), len(model))
			}
			for b := range byte(41) {
				if got := index.Find(idOf(b)); got != model[b] {
					t.Fatalf("Find(%d) = %v, want %v", b, got, model[b])
				}
			}
			for b := range byte(7) {
				matches := 0
				for n := range model { // counting does not depend on the iteration order
					if n%7 == b {
						matches++
					}
				}
				if got := index.FindPrefix([8]byte{b}); (got != nil) != (matches > 0) || (got != nil && got.id[0] != b) {
					t.Fatalf("FindPrefix(%d) = %v with %d matching entries", b, got, matches)
				}
			}
		}
	})
}
