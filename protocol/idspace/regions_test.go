package idspace_test

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"pgregory.net/rapid"
)

// TestRegionsFindLongestPrefix applies random operations to a Regions, and compares Find with a
// linear search.
func TestRegionsFindLongestPrefix(t *testing.T) {
	id := rapid.Custom(func(t *rapid.T) idspace.ID {
		return idspace.ID{rapid.ByteRange(0, 3).Draw(t, "first"), rapid.ByteRange(0, 3).Draw(t, "second")}
	})
	type region struct {
		id     idspace.ID
		digits int
	}
	rapid.Check(t, func(t *rapid.T) {
		regions, model := idspace.NewRegions[int](idspace.Hex), make(map[region]int)
		for n := range rapid.IntRange(1, 50).Draw(t, "steps") {
			at := region{id.Draw(t, "id"), rapid.IntRange(0, 5).Draw(t, "digits")}
			at.id, _ = idspace.Hex.Arc(at.id, at.digits)
			switch rapid.IntRange(0, 3).Draw(t, "do") {
			case 0:
				delete(model, at)
				regions.Delete(at.id, at.digits)
			case 1:
				odd := func(v int) bool { return v%2 == 1 }
				for r, v := range model {
					if odd(v) {
						delete(model, r)
					}
				}
				regions.DeleteFunc(odd)
			default:
				model[at] = n
				regions.Set(at.id, at.digits, n)
			}
			of := id.Draw(t, "of")
			want, digits := 0, -1
			for r, v := range model { // unordered: the matching regions all have different prefix lengths
				if r.digits > digits && idspace.Hex.CommonPrefix(r.id, of) >= r.digits {
					want, digits = v, r.digits
				}
			}
			if got, ok := regions.Find(of); got != want || ok != (digits >= 0) || regions.Len() != len(model) {
				t.Fatalf("Find(%v) = %d, %v, want %d; %d regions, want %d", of.Short(), got, ok, want, regions.Len(), len(model))
			}
		}
	})
}
