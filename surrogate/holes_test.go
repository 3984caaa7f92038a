package surrogate_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
	"pgregory.net/rapid"
)

// partialTables returns the tables of a random node that knows a random subset of nodes. The
// covered span of its leaf set (the arc without unknown nodes) is extended by one truthful peer
// claim.
func partialTables(t *rapid.T, space idspace.Space, nodes []idspace.ID) *surrogate.Tables {
	self := rapid.SampledFrom(nodes).Draw(t, "self")
	known := rapid.SliceOfDistinct(rapid.SampledFrom(nodes), rapid.ID[idspace.ID]).Draw(t, "known")
	known = slices.DeleteFunc(known, func(id idspace.ID) bool { return id == self })
	tables := buildTables(space, self, known, source.Draw(t, "rtt"))
	of := rapid.SampledFrom(nodes).Draw(t, "claimant")
	c := &leafset.Claim{Of: of, Named: slices.DeleteFunc(slices.Clone(nodes), func(id idspace.ID) bool { return id == of })}
	c.Reach(rapid.IntRange(0, 24).Draw(t, "up"), rapid.IntRange(0, 24).Draw(t, "down"), self)
	tables.Leaves.Vouch(c)
	return tables
}

// A node with incomplete tables may wrongly consider itself the root. Holes must then return the
// slot in which the true root belongs, unless the node knows no other node at that slot's level.
func TestHolesIncludesSlotOfTrueRoot(t *testing.T) {
	for _, digitBits := range []int{2, 4} {
		space, wrongRoots := newSpace(t, 8, digitBits), 0
		for range 100 { // wrong roots are rare, so retry until a round generates one
			rapid.Check(t, func(t *rapid.T) { wrongRoots += checkHoles(t, space) })
			if wrongRoots > 0 {
				break
			}
		}
		if wrongRoots == 0 {
			t.Fatalf("radix %d: no test case had a wrong root", space.Radix())
		}
	}
}

// checkHoles checks Holes for all keys at a random node with incomplete tables. It returns the
// number of keys for which the node wrongly considers itself the root.
func checkHoles(t *rapid.T, space idspace.Space) (wrong int) {
	nodes := tinyNodes.Draw(t, "nodes")
	tables := partialTables(t, space, nodes)
	excluded := rapid.SliceOfN(rapid.SampledFrom(nodes), 0, wire.MaxExclude).Draw(t, "excluded")
	excluded = slices.DeleteFunc(excluded, func(id idspace.ID) bool { return id == tables.Self })
	others := slices.DeleteFunc(slices.Clone(nodes), func(id idspace.ID) bool { return slices.Contains(excluded, id) })
	for b := range 256 {
		key := idspace.ID{byte(b)}
		root := surrogate.Root(space, others, key)
		if tables.Next(key, surrogate.Skip{Excluded: excluded}).Rule != wire.Rule_RULE_ROOT || root == tables.Self {
			continue
		}
		level := space.CommonPrefix(tables.Self, root)
		if len(tables.Map.Row(level)) == 0 {
			continue
		}
		wrong++
		hole := surrogate.Hole{Level: level, Digit: space.Digit(root, level)}
		if holes := tables.Holes(nil, key, excluded); !slices.Contains(holes, hole) || !tables.Inside(hole, root) {
			t.Fatalf("%v considers itself the root of %v instead of %v, but Holes = %v", tables.Self, key, root, holes)
		}
	}
	return wrong
}

func TestHolesOmitsCoveredSpan(t *testing.T) {
	nodes := []idspace.ID{hexID(t, "10"), hexID(t, "30"), hexID(t, "50"), hexID(t, "90")}
	tables := buildTables(idspace.Hex, nodes[1], nodes, source.Example())
	digits := func(key string) (all []idspace.Digit) {
		for _, h := range tables.Holes(nil, hexID(t, key), nil) {
			all = append(all, h.Digit)
		}
		return all
	}
	if got := digits("a"); !slices.Equal(got, []idspace.Digit{10, 11, 12, 13, 14, 15, 0, 2}) {
		t.Errorf("holes with an empty span = %v", got)
	}
	tables.Leaves.Vouch(&leafset.Claim{Of: nodes[0], Up: nodes[1], Down: nodes[0], Named: nodes[1:2]})
	if got := digits("a"); !slices.Equal(got, []idspace.Digit{10, 11, 12, 13, 14, 15, 0}) {
		t.Errorf("holes after the adjacent node's claim = %v", got)
	}
	tables.Leaves.VouchAll()
	if got := digits("a"); len(got) > 0 {
		t.Errorf("holes with a complete span = %v, want none", got)
	}
}

// BenchmarkHoles measures Holes at one of 10 000 nodes, for keys that the node is the root of.
func BenchmarkHoles(b *testing.B) {
	r := rand.New(rand.NewPCG(3, 4))
	nodes := randomIDs(r, 10_000)
	for _, vouched := range []bool{true, false} {
		tables := buildTables(idspace.Hex, nodes[0], nodes[1:], r)
		if vouched {
			tables.Leaves.VouchAll()
		}
		keys := make([]idspace.ID, 512)
		for i := range keys {
			keys[i] = randomID(r)
			for l := 0; surrogate.Root(idspace.Hex, nodes, keys[i]) != nodes[0]; l++ {
				keys[i] = idspace.Hex.WithDigit(keys[i], l, idspace.Hex.Digit(nodes[0], l))
			}
		}
		b.Run(fmt.Sprintf("vouched=%v", vouched), func(b *testing.B) {
			b.ReportAllocs()
			var holes []surrogate.Hole
			i := 0
			for b.Loop() {
				holes = tables.Holes(holes[:0], keys[i%len(keys)], nil)
				i++
			}
		})
	}
}

// Nearest and Within must agree with a brute-force computation of each node's distance to the arc.
func TestNearestToAnArc(t *testing.T) {
	space := newSpace(t, 8, 4)
	rapid.Check(t, func(t *rapid.T) {
		tables := partialTables(t, space, tinyNodes.Draw(t, "nodes"))
		lo, hi := space.Arc(idspace.ID{rapid.Byte().Draw(t, "in the arc")}, rapid.IntRange(0, 2).Draw(t, "digits"))
		distance := func(id idspace.ID) int {
			up, down := int(id[0]-hi[0]), int(lo[0]-id[0])
			if lo[0] <= id[0] && id[0] <= hi[0] {
				return 0
			}
			return min(up, down)
		}
		var known []idspace.ID
		for b := range 256 {
			if id := (idspace.ID{byte(b)}); tables.Map.Has(id) || tables.Leaves.Has(id) {
				known = append(known, id)
			}
		}
		inside := slices.DeleteFunc(append(slices.Clone(known), tables.Self), func(id idspace.ID) bool { return distance(id) > 0 })
		got := tables.Within(lo, hi, 300)
		slices.SortFunc(got, idspace.Compare)
		slices.SortFunc(inside, idspace.Compare)
		if !slices.Equal(got, inside) {
			t.Fatalf("within %v and %v: %v, want %v", lo, hi, got, inside)
		}
		nearest, ok := tables.Nearest(lo, hi, nil)
		if ok != (len(known) > 0) {
			t.Fatalf("nearest of %v: %v", known, ok)
		}
		for _, id := range known {
			if distance(id) < distance(nearest) {
				t.Fatalf("nearest to %v–%v is %v, and %v is nearer", lo, hi, nearest, id)
			}
		}
	})
}
