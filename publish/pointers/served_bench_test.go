package pointers_test

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// BenchmarkServedHeap reports the heap bytes per served object: unsigned (batch=0), in batches, and
// signed individually (batch=1).
func BenchmarkServedHeap(b *testing.B) {
	const objects = 1_000_000
	for _, size := range []int{0, 10_000, 500, 1} {
		b.Run(fmt.Sprint("batch=", size), func(b *testing.B) {
			for b.Loop() {
				runtime.GC()
				before := heap()
				s := pointers.NewServed(pointers.Limits{})
				for i := range objects {
					s.Add(pointers.Key{GUID: idspace.Hash(fmt.Append(nil, i)), App: "files"})
				}
				assignBatches(s, size)
				runtime.GC()
				b.ReportMetric(float64(heap()-before)/objects, "B/object")
				runtime.KeepAlive(s)
			}
		})
	}
}

// BenchmarkServedFind measures a lookup among a million served objects.
func BenchmarkServedFind(b *testing.B) {
	const objects = 1_000_000
	s := pointers.NewServed(pointers.Limits{})
	keys := make([]pointers.Key, objects)
	for i := range objects {
		keys[i] = pointers.Key{GUID: idspace.Hash(fmt.Append(nil, i)), App: "files"}
		s.Add(keys[i])
	}
	for i := 0; b.Loop(); i++ {
		if s.Find(keys[i*7919%objects]) == nil {
			b.Fatal("not found")
		}
	}
}

// assignBatches puts all objects into batches of the given size. A size of 0 leaves them unsigned.
func assignBatches(s *pointers.Served, size int) {
	if size == 0 {
		return
	}
	var under *pointers.Batch
	for i, o := range s.Sorted() {
		switch {
		case size == 1:
			under = s.SignAlone(o)
		case i%size == 0:
			under = &pointers.Batch{App: "files", Record: &wire.BatchRecord{Count: uint32(size)}}
			s.MoveToBatch(o, under)
		default:
			s.MoveToBatch(o, under)
		}
		if i%size == 0 {
			s.Schedule(under, mono.Time(i))
		}
	}
}
