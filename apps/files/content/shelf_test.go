package content

import (
	"runtime"
	"strconv"
	"testing"

	"github.com/tapestry-dolr/tapestry"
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
