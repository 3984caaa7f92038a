package delta

import (
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

func TestChecksumOfSpecification(t *testing.T) {
	if got := checksum([]byte("tapestry!")); got != 0xd306ab8471bbbd85 {
		t.Errorf("checksum = %#x", got)
	}
}

func TestServerChecksRequests(t *testing.T) {
	data := random(1, mib+1)
	g := guidOf(data)
	server := NewServer(store{g: objectOf(data)})
	const reset, missing = 0, 2
	for i, c := range []struct {
		request
		bitmap []byte
		want   int // the length of the response
	}{
		{request{kindSums, g, 1, mib, mib}, nil, 1 + sumSize},
		{request{kindSums, g, 0, 1, minBlock}, nil, 1},
		{request{kindBlocks, g, 0, minBlock + 5, minBlock}, []byte{0xfe}, 1 + 5},
		{request{kindSums, g, 2, mib, mib}, nil, missing},
		{request{kindSums, g, math.MaxInt64, 1, mib}, nil, missing},
		{request{kindSums, guidOf(nil), 0, 1, mib}, nil, missing},
		{request{kindSums, g, -1, 1, mib}, nil, reset},
		{request{kindSums, g, 0, 0, mib}, nil, reset},
		{request{kindSums, g, 0, mib + 1, mib}, nil, reset},
		{request{kindSums, g, 0, 1, minBlock - 1}, nil, reset},
		{request{kindSums, g, 0, 1, mib + 1}, nil, reset},
		{request{kindBlocks, g, 0, 1, 0}, nil, reset},
		{request{kindBlocks, g, 0, 1, mib}, nil, reset},
		{request{kindBlocks + 1, g, 0, 1, mib}, nil, reset},
	} {
		bubble(t, fmt.Sprint(i), func(t *testing.T) {
			near, far := net.Pipe()
			go func() {
				server.serve(t.Context(), far, member{})
				far.Close()
			}()
			near.Write(slices.Concat(c.encode(), c.bitmap))
			if got, _ := io.ReadAll(near); len(got) != c.want {
				t.Errorf("%+v: %d bytes, want %d", c.request, len(got), c.want)
			}
		})
	}
}

func TestCensusInRandomHistory(t *testing.T) {
	for _, seed := range sizetest.Search(t, 0, 10) {
		bubble(t, fmt.Sprint(seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 0))
			c, model := newCensus(), map[member]time.Time{}
			for step := range 300 {
				time.Sleep([]time.Duration{0, 0, 0, 1, memberTTL / 4, memberTTL - 1}[r.IntN(6)]) // bubble: that of the subtest
				m := member{tapestry.GUID{byte(r.IntN(3))}, peer.ID(fmt.Sprint(r.IntN(5)))}
				model[m] = time.Now()
				want := map[tapestry.GUID]int{}
				for other, seen := range model {
					if time.Since(seen) < memberTTL {
						want[other.crowd]++
					}
				}
				if got := c.count(m); got != want[m.crowd] || len(c.sizes) != len(want) {
					t.Fatalf("step %d: %d members, of %v; want %v", step, got, c.sizes, want)
				}
			}
		})
	}
}

func TestCensusIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCensus()
		for i := 1; i <= maxMembers+1; i++ {
			if got := c.count(member{peer: peer.ID(fmt.Sprint(i))}); got != min(i, maxMembers) {
				t.Fatalf("%d members after %d have joined", got, i)
			}
		}
	})
}
