package choice

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// BenchmarkRepeatedMessage measures the choice among three equal servers, with 64 calls in flight.
func BenchmarkRepeatedMessage(b *testing.B) {
	c := New(idspace.ID{9}, new(fakeNetwork), rand.New(rand.NewPCG(1, 0)))
	var servers []env.Replica
	for i := range 3 {
		servers = append(servers, env.Replica{Server: idOf(i), RTT: time.Millisecond})
	}
	first, by := send(c, 1, servers...)
	first.Found(servers, true)
	first.End(Answered, by)
	var inFlight [64]struct {
		selector *Selector
		server   idspace.ID
	}
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		call := &inFlight[i%len(inFlight)]
		if call.selector != nil {
			call.selector.End(Answered, call.server)
		}
		call.selector, call.server = send(c, 1, servers...)
	}
}
