package hostnames

import (
	"math/rand/v2"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

func TestReinstalledFollowsRandomHistories(t *testing.T) {
	for _, seed := range sizetest.Search(t, 0, 20) {
		synctest.Test(t, func(t *testing.T) {
			_, d := newDirectory(t)
			r := rand.New(rand.NewPCG(seed, 0))
			pick := func(from ...string) string { return from[r.IntN(len(from))] }
			var nodes []endpoint
			for range 16 {
				nodes = append(nodes, endpoint{pick("", "db", "web"), net.JoinHostPort(pick("192.0.2.1", "2001:db8::1"), pick("4160", "4161"))})
			}
			var responses []int // indexes of nodes, one per second
			// nextIsNew reports whether the next matching response after a step is a node's first.
			nextIsNew := func(step int, matches func(int) bool) bool {
				i := slices.IndexFunc(responses[step+1:], matches)
				return i >= 0 && slices.Index(responses, responses[step+1+i]) == step+1+i
			}
			last := map[int]int{} // the step of each node's latest response
			for step := range 40 {
				n := r.IntN(len(nodes))
				response := info(tapestry.ID{byte(n)}, nodes[n].name)
				response.Address = nodes[n].address
				d.Learn([]tapestry.NodeInfo{response})
				responses = append(responses, n)
				last[n] = step
				time.Sleep(time.Second)
				for n, seen := range last {
					id, at := tapestry.ID{byte(n)}, nodes[n]
					sameAddress := at.name != "" && nextIsNew(seen, func(m int) bool { return nodes[m] == at })
					if got := d.Reinstalled(id); got != sameAddress {
						t.Fatalf("seed %d, step %d: node %d: %v", seed, step, n, got)
					}
				}
			}
		})
	}
}
