package batch

import (
	"bytes"
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/keyrange"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

func TestListProvesItsRange(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	ids := func(n int) (all []idspace.ID) {
		for range n {
			all = append(all, idspace.Hash(fmt.Append(nil, rng.Uint64())))
		}
		return all
	}
	for range 300 {
		first, err := BuildWhole(idspace.Hex, ids(2+rng.IntN(1<<rng.IntN(10))))
		if err != nil {
			t.Fatal(err)
		}
		header, salt := &wire.BatchRecord{Count: uint32(first.Len())}, rng.IntN(4)
		header.Roots, _ = Roots(idspace.Hex, first, 4)
		whole, err := OpenGUIDs(idspace.Hex, header, salt, first.GUIDs())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := OpenGUIDs(idspace.Hex, header, salt, wire.PackIDs(ids(first.Len()))); err == nil {
			t.Fatal("other objects are accepted")
		}
		opener, steps := NewOpener(idspace.Hex, header, salt, first.GUIDs()), 1
		for opener.Step(7) {
			steps++
		}
		if got, err := opener.Finish(); err != nil || !bytes.Equal(got.Packed(), whole.Packed()) || steps != 2*first.Len()/7+1 {
			t.Fatalf("%d objects in %d steps: wrong list or number of steps, error %v", first.Len(), steps, err)
		}
		var merged *CompactList
		var covered keyrange.Range
		for _, c := range keyrange.Partition(idspace.Hex, keyrange.All, ids(1+rng.IntN(20)), 1) {
			part := checkRange(t, header, whole, c.Range)
			merged, covered = cmp.Or(merged, part).Merge(part), covered.Union(c.Range)
			if merged.Root() != whole.Root() || !merged.Select(covered).Complete {
				t.Fatalf("the merged list does not prove %x", covered)
			}
			checkRange(t, header, merged, c.Range)
		}
		if !bytes.Equal(merged.Packed(), whole.Packed()) {
			t.Fatal("the parts do not add up to the whole list")
		}
	}
}

// checkRange verifies that a list can prove a range, but not without one of the range's objects.
func checkRange(t *testing.T, header *wire.BatchRecord, from *CompactList, keys keyrange.Range) *CompactList {
	t.Helper()
	var inside []int32
	for i := range from.items {
		if from.isObject(i) && keys.Has(from.Head(int(i))) {
			inside = append(inside, i)
		}
	}
	s := from.Select(keys)
	part, err := OpenRange(idspace.Hex, header, from.Salt(), from.Prove(s.Indexes), keys)
	if err != nil || s.Inside != len(inside) || part.Select(keys).Inside != len(inside) {
		t.Fatalf("%x: %d objects of %d: %v", keys, s.Inside, len(inside), err)
	}
	for _, omitted := range inside[:min(len(inside), 3)] {
		rest := slices.DeleteFunc(slices.Clone(s.Indexes), func(i int32) bool { return i == omitted })
		if _, err := OpenRange(idspace.Hex, header, from.Salt(), from.Prove(rest), keys); err == nil {
			t.Fatalf("%x: a list without object %d is accepted", keys, omitted)
		}
	}
	return part
}
