package content

import (
	"math/rand/v2"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"testing"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/localpath"
)

func TestShelfWithEqualFiles(t *testing.T) {
	var g tapestry.GUID
	for _, n := range []int{1, maxSearched, maxSearched + 1, maxSearched + 2, 5000} {
		var s Shelf
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for i := range 2 * n {
			s.Put(Item{Name: strconv.Itoa(i % n), Size: int64(i)})
		}
		runtime.ReadMemStats(&after)
		if used := after.TotalAlloc - before.TotalAlloc; used > 50<<20 { // Copying for each takes gigabytes.
			t.Errorf("%d files allocate %d bytes", n, used)
		}
		_, others := s.Split(g, map[string]bool{"0": true})
		if len(others) != n-1 {
			t.Errorf("%d of %d files remain", len(others), n)
		}
		s.Keep(g, others)
		for i := range n {
			if item, ok := s.Lookup(g, strconv.Itoa(i)); ok != (i > 0) || (ok && item.Size != int64(n+i)) {
				t.Fatalf("file %d of %d: %+v, %v", i, n, item, ok)
			}
		}
	}
}

func TestShelfFindsPathsLikeAScan(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	path := func() string {
		name := string(filepath.Separator)
		for range random.IntN(4) {
			name = filepath.Join(name, []string{"a", "ab", "a.b"}[random.IntN(3)])
		}
		return name
	}
	var s Shelf
	for range 3000 {
		g := tapestry.GUID{byte(random.IntN(4))}
		switch _, others := s.Split(g, map[string]bool{path(): true}); {
		case random.IntN(5) == 0:
			s.Drop(g)
		case random.IntN(3) == 0 && len(others) > 0:
			s.Keep(g, others)
		default:
			s.Put(Item{GUID: g, Name: filepath.Join(path(), "a")})
		}
		a, b := path(), path()
		want := slices.DeleteFunc(s.Items(), func(i Item) bool { return !localpath.Within(i.Name, a) && !localpath.Within(i.Name, b) })
		if got := s.At(a, b); !slices.EqualFunc(got, want, func(x, y Item) bool { return x.GUID == y.GUID && x.Name == y.Name }) {
			t.Fatalf("at %s and %s: %v, want %v", a, b, got, want)
		}
		if s.HasBelow(a) != slices.ContainsFunc(want, func(i Item) bool { return i.Name != a && localpath.Within(i.Name, a) }) {
			t.Fatalf("HasBelow(%s) is wrong for %v", a, want)
		}
	}
	for _, g := range s.GUIDs() {
		s.Drop(g)
	}
	if len(s.paths) > 0 {
		t.Errorf("an empty shelf has the directories %v", s.paths)
	}
}
