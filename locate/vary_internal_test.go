package locate

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
)

func TestVaryDrawsBeyondLowEstimates(t *testing.T) {
	const dead, far = 1, 50 // A server is its estimated RTT in milliseconds.
	sorted := []int{2, 3, 4, 5, 6, 7, 19, 20, 30, far, dead}
	rtt := func(ms int) time.Duration { return time.Duration(ms) * time.Millisecond }
	rank := map[int]int{dead: 1}
	e := envtest.New("me")
	for _, c := range []struct{ n, span, met int }{{1, 10, 1}, {2, 10, 9}, {5, 10, 9}, {5, 0, 6}, {9, 10, 9}, {10, 10, 10}} {
		var met []int
		for range 1000 {
			all := slices.Clone(sorted)
			vary(e, all, c.n, rtt(c.span), rtt, func(a, b int) int { return cmp.Compare(rank[a], rank[b]) })
			if all[0] != 2 || slices.Max(all[:(c.n+1)/2]) > 7 {
				t.Fatalf("%+v: %v does not begin with the nearest", c, all)
			}
			met = append(met, all[:c.n]...)
		}
		slices.Sort(met)
		if met = slices.Compact(met); !slices.Equal(met, sorted[:c.met]) {
			t.Errorf("%+v: met %v, want %v", c, met, sorted[:c.met])
		}
	}
}
