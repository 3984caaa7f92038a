package hosted

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

func TestRandomSetHistories(t *testing.T) {
	sizetest.EachSeed(t, sizetest.Search(t, 1, sizetest.Of(2, 4, 100)), func(t *testing.T, seed uint64) {
		random := rand.New(rand.NewPCG(seed, 102))
		id := func(i int) idspace.ID { return idspace.ID{byte(i >> 8), byte(i)} }
		var set Set[int]
		model := map[idspace.ID]int{}
		for step := range 40 {
			first, add := random.IntN(4*maxLeaf), random.IntN(2) == 0
			for _, i := range random.Perm([]int{0, 1, maxLeaf, maxLeaf + 1, 3 * maxLeaf}[random.IntN(5)]) {
				if add {
					set.Put(id(first+i), step)
					model[id(first+i)] = step
				} else {
					set.Delete(id(first + i))
					delete(model, id(first+i))
				}
			}
			from := id(random.IntN(4 * maxLeaf))
			want := slices.SortedFunc(maps.Keys(model), idspace.Compare)
			skip, has := slices.BinarySearchFunc(want, from, idspace.Compare)
			var got []idspace.ID
			for g := range set.From(from) {
				got = append(got, g)
			}
			if _, found := set.Get(from); found != has || set.Len() != len(model) || !slices.Equal(got, want[skip:]) || !maps.Equal(maps.Collect(set.All()), model) {
				t.Fatalf("step %d: the set of %d objects differs from the model of %d", step, set.Len(), len(model))
			}
		}
	})
}
