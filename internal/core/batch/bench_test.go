package batch_test

import (
	"strconv"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

const benched = 10_000

func built(b testing.TB, n, roots int) *batch.Part {
	p, err := batch.Build(idspace.Hex, numbered(n), roots)
	if err != nil {
		b.Fatal(err)
	}
	return p
}

// perLeaf reports what one object under one salt costs.
func perLeaf(b *testing.B, leaves int) {
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/float64(leaves), "ns/leaf")
}

func BenchmarkBuild(b *testing.B) {
	guids := numbered(benched)
	b.ReportAllocs()
	for b.Loop() {
		if _, err := batch.Build(idspace.Hex, guids, 1); err != nil {
			b.Fatal(err)
		}
	}
	perLeaf(b, benched)
}

// BenchmarkOpen is of all of a batch, as its server's first hop may get it, and of the ten whose
// keys lie together that come to a root.
func BenchmarkOpen(b *testing.B) {
	whole := built(b, benched, 1)
	header, run := header(whole), whole.Compact()[0]
	for _, leaves := range []int{benched, 10} {
		var places []int32
		for i := range leaves {
			places = append(places, int32(i))
		}
		lists := [][]byte{run.Prove(places)}
		b.Run(strconv.Itoa(leaves), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if _, err := batch.Open(idspace.Hex, header, lists); err != nil {
					b.Fatal(err)
				}
			}
			perLeaf(b, leaves)
		})
	}
}

// BenchmarkRuns is what it costs to keep what was opened.
func BenchmarkRuns(b *testing.B) {
	p := built(b, benched, 1)
	b.ReportAllocs()
	for b.Loop() {
		p.Compact()
	}
	perLeaf(b, benched)
}

// BenchmarkCut is what goes on to one of sixteen next hops: at a server, whose keys for it lie
// together, and scattered.
func BenchmarkCut(b *testing.B) {
	run := built(b, benched, 1).Compact()[0]
	for name, places := range map[string]func(i int) int{
		"together": func(i int) int { return benched/4 + i }, "scattered": func(i int) int { return 16 * i },
	} {
		var which []int32
		for i := range benched / 16 {
			which = append(which, int32(places(i)))
		}
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				run.Prove(which)
			}
			perLeaf(b, len(which))
		})
	}
}

// BenchmarkProve is what an answer costs a node that keeps 600, or all, of ten thousand objects.
func BenchmarkProve(b *testing.B) {
	whole := built(b, benched, 1)
	some := whole.Cut(func(l batch.Leaf) bool { return idspace.Hex.Digit(l.Key, 0) == 3 })
	for name, part := range map[string]*batch.Part{"600": some, "10000": whole} {
		run := part.Compact()[0]
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				if _, ok := run.GUID(i % run.Len()); ok {
					run.ProveOne(i % run.Len())
				}
			}
		})
	}
}
