package placement_test

import (
	"math"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A large branch is listed in many messages, and hashed once for all of them. The index does not
// stay in memory.
func TestABranchIsHashedOnceForAllItsListings(t *testing.T) {
	p := newPasser(t)
	p.laid("before", wire.Copy_COPY_PATH)
	before := p.env.ID("before")
	print := p.known().Branch(before, wire.Copy_COPY_PATH, false).Any().Print()
	var first any
	for part := range 8 {
		m := &wire.Listing{Server: p.server[:], Low: uint64(part) << 61, High: uint64(part)<<61 | math.MaxUint64>>3, Pulse: p.pulse()}
		if m.Low <= print && print <= m.High {
			m.Prints = wire.AppendPrint(nil, print)
		}
		p.placer.OnListing(p.env, before, m)
		if first == nil {
			first = p.placer.LastIndex()
		}
		if now := p.placer.LastIndex(); now == nil || now != first {
			t.Fatalf("part %d: hashed again", part)
		}
	}
	if p.store.Len() != 1 {
		t.Errorf("%d pointers are left", p.store.Len())
	}
	p.refreshed("before", wire.Copy_COPY_PATH)
	p.advance(t, lease.Period+time.Second)
	if p.placer.LastIndex() != nil {
		t.Error("a period later it is still in memory")
	}
}
