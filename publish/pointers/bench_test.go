package pointers_test

import (
	"fmt"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// benchPointers is the number of pointers in the benchmarks' store. They belong to 1,000 servers
// and are forwarded to 30 neighbors.
const benchPointers = 100_000

func benchPut(i int) put {
	d := longLived(fmt.Sprint(i), fmt.Sprint(i*7%1000))
	d.app, d.from, d.roots, d.salt = "files", fmt.Sprint("from", i%30), 4, i%4
	return d
}

func BenchmarkLive(b *testing.B) {
	s := pointers.New(idspace.ID{}, pointers.Limits{})
	keys := make([]pointers.Key, benchPointers)
	for i := range keys {
		for r := range 2 {
			p := longLived(fmt.Sprint(i), fmt.Sprint(i*7%1000+r))
			keys[i] = p.key()
			s.Put(p.deposit(b, s), 0)
		}
	}
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		if len(s.Live(keys[i*7919%len(keys)], 1, 4)) == 0 {
			b.Fatal("nothing found")
		}
	}
}

// BenchmarkPut measures renewing stored pointers. BenchmarkPutNew measures storing new pointers and
// adding an outgoing placement.
func BenchmarkPut(b *testing.B) {
	s := pointers.New(idspace.ID{}, pointers.Limits{})
	deposits, unused := make([]pointers.Deposit, benchPointers), make([]*pointers.BatchSlice, benchPointers)
	for i := range deposits {
		deposits[i] = benchPut(i).deposit(b, s)
		unused[i] = pointers.NewBatchSlice(deposits[i].Signed, deposits[i].Record, nil)
		s.Put(deposits[i], 0)
	}
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		at := i % len(deposits)
		d := &deposits[at]
		// Each real message has its own slice, so do not reuse the stored one.
		d.Slice, unused[at] = unused[at], d.Slice
		d.Record.Counter++
		if s.Put(*d, mono.Time(i)).Kind != pointers.Renewed {
			b.Fatal("not renewed")
		}
	}
}

func BenchmarkPutNew(b *testing.B) {
	deposits := make([]pointers.Deposit, benchPointers)
	// This store stays empty, so every deposit gets a separate Server.
	servers := pointers.New(idspace.ID{}, pointers.Limits{})
	for i := range deposits {
		deposits[i] = benchPut(i).deposit(b, servers)
	}
	b.ReportAllocs()
	b.ResetTimer()
	for done := 0; done < b.N; done += benchPointers {
		b.StopTimer()
		s := pointers.New(idspace.ID{}, pointers.Limits{})
		// Discard the batch slices of the last iteration, which still refer to its store.
		for i := range deposits {
			deposits[i].Slice = nil
		}
		runtime.GC()
		before := heap()
		for i := range deposits {
			deposits[i].Slice = pointers.NewBatchSlice(deposits[i].Signed, deposits[i].Record, nil)
		}
		b.StartTimer()
		for i := range min(benchPointers, b.N-done) {
			d := deposits[i]
			if known := s.Server(wire.ServerRefTo(d.Server.ID)); known != nil {
				d.Server = known
			}
			p := s.Put(d, 0).Pointer
			s.AddOutgoing(p, nextHops[i%30], wire.Copy_COPY_PATH, d.Salt, d.Roots)
		}
		b.StopTimer()
		if s.Len() == benchPointers {
			runtime.GC()
			b.ReportMetric(float64(heap()-before)/benchPointers, "heap-B/pointer")
		}
		runtime.KeepAlive(s)
		runtime.KeepAlive(deposits)
		b.StartTimer()
	}
}

// nextHops are the neighbors to which the benchmarks forward pointers.
var nextHops = func() (ids [30]idspace.ID) {
	for i := range ids {
		ids[i] = named(fmt.Sprint("to", i))
	}
	return ids
}()

func heap() uint64 {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}

// BenchmarkExpire measures expiring pointers, one server after another.
func BenchmarkExpire(b *testing.B) {
	b.ReportAllocs()
	for done := 0; done < b.N; done += benchPointers {
		b.StopTimer()
		s := pointers.New(idspace.ID{}, pointers.Limits{})
		for i := range min(benchPointers, b.N-done) {
			d := benchPut(i)
			d.until = mono.Time(time.Duration(1+i*7%1000) * time.Second)
			s.Put(d.deposit(b, s), 0)
		}
		b.StartTimer()
		for at, ok := s.NextExpiry(); ok; at, ok = s.NextExpiry() {
			s.Expire(at, 256)
		}
	}
}

// BenchmarkHeap reports the heap bytes per pointer for several batch sizes. Each pointer has one
// incoming placement and is not forwarded.
func BenchmarkHeap(b *testing.B) {
	for _, size := range []int{100, 1000, 10_000} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			const all = 200_000
			for b.Loop() {
				runtime.GC()
				before := heap()
				s := pointers.New(named("me"), pointers.Limits{PerServer: 2 * all, PerNode: 2 * all, Bytes: pointers.Unlimited})
				for n := range all / size {
					putBatch(b, s, n, size)
				}
				runtime.GC()
				b.ReportMetric(float64(heap()-before)/all, "B/pointer")
				runtime.KeepAlive(s)
			}
		})
	}
}

// BenchmarkHeapOwn reports the heap bytes per object for this node's own objects, which are stored
// under four salts.
func BenchmarkHeapOwn(b *testing.B) {
	const batches = 20
	for b.Loop() {
		runtime.GC()
		before := heap()
		s := pointers.New(named("s1"), pointers.Limits{})
		for n := range batches {
			for _, d := range saltedBatchDeposits(b, s, n, many, 4) {
				s.Put(d, 1)
			}
		}
		runtime.GC()
		b.ReportMetric(float64(heap()-before)/batches/many, "B/object")
		runtime.KeepAlive(s)
	}
}

// BenchmarkMany reports the heap bytes per pointer and the time per Put and per lookup for stores
// of several sizes. Times are medians over samples of 200 operations, to filter out noise from
// other processes.
func BenchmarkMany(b *testing.B) {
	for _, batches := range []int{10, 100, 1000} {
		b.Run(fmt.Sprint(batches*many), func(b *testing.B) {
			for b.Loop() {
				benchMany(b, batches)
			}
		})
	}
}

const many, sampleSize = 10_000, 200

func benchMany(b *testing.B, batches int) {
	runtime.GC()
	before := heap()
	s := pointers.New(named("me"), pointers.Limits{PerServer: 1 << 30, PerNode: 1 << 30, Bytes: pointers.Unlimited})
	var puts, finds []time.Duration
	for n := range batches {
		for some := range slices.Chunk(batchDeposits(b, s, n, many), sampleSize) {
			puts = append(puts, timeEach(some, func(d pointers.Deposit) { s.Put(d, 1) }))
		}
	}
	runtime.GC()
	b.ReportMetric(float64(heap()-before)/float64(batches*many), "B/pointer")
	for n := range 1000 {
		keys := make([]pointers.Key, sampleSize)
		for i := range keys {
			keys[i] = keyOf(fmt.Sprint("object ", (n*sampleSize+i)*7919%(batches*many)), "a")
		}
		finds = append(finds, timeEach(keys, func(k pointers.Key) {
			if len(s.Live(k, 1, 4)) != 1 {
				b.Fatal("not found")
			}
		}))
	}
	b.ReportMetric(median(puts), "ns/put")
	b.ReportMetric(median(finds), "ns/find")
}

// timeEach calls do for every element and returns the mean time per call.
func timeEach[T any](all []T, do func(T)) time.Duration {
	began := time.Now()
	for _, one := range all {
		do(one)
	}
	return time.Since(began) / time.Duration(len(all))
}

func median(all []time.Duration) float64 {
	slices.Sort(all)
	return float64(all[len(all)/2])
}
