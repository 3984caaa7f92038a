package catalog

import (
	"cmp"
	"encoding/binary"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

type object struct {
	guid idspace.ID
	app  string
}

func (o object) compare(p object) int {
	return cmp.Or(idspace.Compare(o.guid, p.guid), cmp.Compare(o.app, p.app))
}

// guidOf returns GUID number n. Every other one starts with zeros, so that its index entry decides
// no comparison.
func guidOf(n int) (guid idspace.ID) {
	binary.BigEndian.PutUint32(guid[idspace.Size-4:], uint32(n))
	if n%2 == 0 {
		return idspace.Hash(guid[:])
	}
	return guid
}

func newContents(t testing.TB, id ID, app string, numbers []int) Contents {
	var guids []idspace.ID
	for _, n := range numbers {
		guids = append(guids, guidOf(n))
	}
	objects, err := batch.BuildWhole(idspace.Hex, guids)
	if err != nil {
		t.Fatal(err)
	}
	return Contents{ID: id, App: app, Objects: objects}
}

// A Set behaves like a map from objects to the segments that have them.
func TestSetMatchesModel(t *testing.T) {
	const universe = 1500
	for seed := range uint64(8) {
		rng := rand.New(rand.NewPCG(seed, 0))
		s, model := new(Set[struct{}]), map[object]map[ID]bool{}
		forget := func(o object, id ID) {
			if delete(model[o], id); len(model[o]) == 0 {
				delete(model, o)
			}
		}
		for step := range ID(40) {
			segments := slices.Collect(s.Segments())
			switch verb := rng.IntN(5); {
			case verb < 2 || len(segments) == 0:
				c := newContents(t, step, []string{"a", "b"}[rng.IntN(2)], rng.Perm(universe)[:2+rng.IntN(600)])
				for _, guid := range s.Add(c).Contents().All() {
					o := object{guid, c.App}
					if model[o] == nil {
						model[o] = map[ID]bool{}
					}
					model[o][c.ID] = true
				}
			case verb == 2:
				seg := segments[rng.IntN(len(segments))]
				for _, guid := range seg.Contents().All() {
					forget(object{guid, seg.App}, seg.ID)
				}
				if step%2 == 0 {
					s.Delete(seg)
				} else {
					s.DeleteFunc(func(o *Segment[struct{}]) bool { return o == seg })
				}
			case verb == 3:
				seg := segments[rng.IntN(len(segments))]
				before, live := seg.Contents(), seg.Len()
				for i, guid := range before.All() {
					if rng.IntN(3) == 0 {
						s.Remove(seg, i)
						forget(object{guid, seg.App}, seg.ID)
					}
				}
				if before.Len() != live {
					t.Fatalf("seed %d: a removal has changed an earlier snapshot", seed)
				}
			default:
				var all []Contents
				for _, seg := range segments {
					all = append(all, seg.Contents())
				}
				s = new(Set[struct{}])
				s.Load(all)
			}
			if err := s.Check(); err != nil {
				t.Fatalf("seed %d, step %d: %v", seed, step, err)
			}
			compareWithModel(t, s, model, object{guidOf(rng.IntN(universe)), "b"})
		}
	}
}

func compareWithModel(t *testing.T, s *Set[struct{}], model map[object]map[ID]bool, from object) {
	t.Helper()
	var want, got []object
	for _, o := range slices.SortedFunc(maps.Keys(model), object.compare) {
		found := map[ID]bool{}
		for _, m := range s.Find(o.guid, o.app) {
			found[m.ID] = m.GUID(m.Index) == o.guid
		}
		if !maps.Equal(found, model[o]) {
			t.Fatalf("%v is in %v, want %v", o, found, model[o])
		}
		if o.compare(from) >= 0 {
			want = append(want, slices.Repeat([]object{o}, len(found))...)
		}
	}
	for guid, app := range s.From(from.guid, from.app) {
		got = append(got, object{guid, app})
	}
	if !slices.Equal(got, want) || len(s.Find(from.guid, from.app)) != len(model[from]) {
		t.Fatalf("%d objects from %v, want %d", len(got), from, len(want))
	}
}

func TestSortEntriesSortsLargeInput(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 0))
	entries := make([]entry, 100_000)
	for i := range entries {
		entries[i] = entry(rng.Uint64() >> (i % 2 * 20))
	}
	if want := slices.Sorted(slices.Values(entries)); !slices.Equal(sortEntries(entries), want) {
		t.Error("the entries are not sorted")
	}
}

func TestBitmapBelow(t *testing.T) {
	for n := range 20 {
		for i := range 20 {
			if got := Bitmap(nil).With(i).Below(n); got != (i < n) {
				t.Errorf("{%d} below %d: %v", i, n, got)
			}
		}
	}
}
