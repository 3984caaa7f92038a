package batch_test

import (
	"strconv"
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

const benchObjects = 10_000

func built(b testing.TB, n, roots int) *batch.Part {
	p, err := batch.Build(idspace.Hex, numbered(n), roots)
	if err != nil {
		b.Fatal(err)
	}
	return p
}

// perLeaf reports the benchmark's time per leaf, that is, per object and salt.
func perLeaf(b *testing.B, leaves int) {
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/float64(leaves), "ns/leaf")
}

func BenchmarkBuild(b *testing.B) {
	guids := numbered(benchObjects)
	b.ReportAllocs()
	for b.Loop() {
		if _, err := batch.Build(idspace.Hex, guids, 1); err != nil {
			b.Fatal(err)
		}
	}
	perLeaf(b, benchObjects)
}

// BenchmarkOpen measures Open for a whole batch, which a server's first hop might receive, and for
// ten objects with adjacent keys, which a root would receive.
func BenchmarkOpen(b *testing.B) {
	whole := built(b, benchObjects, 1)
	header, stored := header(whole), whole.Compact()[0]
	for _, leaves := range []int{benchObjects, 10} {
		var places []int32
		for i := range leaves {
			places = append(places, int32(i))
		}
		lists := [][]byte{stored.Prove(places)}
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

// BenchmarkCompact measures converting a part to its stored form.
func BenchmarkCompact(b *testing.B) {
	p := built(b, benchObjects, 1)
	b.ReportAllocs()
	for b.Loop() {
		p.Compact()
	}
	perLeaf(b, benchObjects)
}

// BenchmarkCut measures building the proof for one next hop, which gets a sixteenth of a batch. The
// keys are either adjacent (the usual case at a server) or scattered.
func BenchmarkCut(b *testing.B) {
	stored := built(b, benchObjects, 1).Compact()[0]
	for name, places := range map[string]func(i int) int{
		"together": func(i int) int { return benchObjects/4 + i }, "scattered": func(i int) int { return 16 * i },
	} {
		var which []int32
		for i := range benchObjects / 16 {
			which = append(which, int32(places(i)))
		}
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				stored.Prove(which)
			}
			perLeaf(b, len(which))
		})
	}
}

// BenchmarkProve measures the single-object proof in a lookup response, at a node that stores about
// 600 or all 10,000 objects of a batch.
func BenchmarkProve(b *testing.B) {
	whole := built(b, benchObjects, 1)
	some := whole.Cut(func(l batch.Leaf) bool { return idspace.Hex.Digit(l.Key, 0) == 3 })
	for name, part := range map[string]*batch.Part{"600": some, "10000": whole} {
		stored := part.Compact()[0]
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				if _, ok := stored.GUID(i % stored.Len()); ok {
					stored.ProveOne(i % stored.Len())
				}
			}
		})
	}
}
