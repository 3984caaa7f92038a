package placement_test

import (
	"math"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// When a neighbor's list of fingerprints spans several messages, the receiver hashes its own
// pointers only once. The cached index is freed after a lease period.
func TestFingerprintIndexIsCached(t *testing.T) {
	p := newTransitNode(t)
	p.receivePointer("upstream", wire.Copy_COPY_PATH)
	before := p.env.ID("upstream")
	fingerprint := p.serverEntry().Branch(before, wire.Copy_COPY_PATH, false).Any().Fingerprint()
	var first any
	for part := range 8 {
		m := &wire.Listing{Server: p.server[:], Low: uint64(part) << 61, High: uint64(part)<<61 | math.MaxUint64>>3, Pulse: p.pulse()}
		if m.Low <= fingerprint && fingerprint <= m.High {
			m.Prints = wire.AppendPrint(nil, fingerprint)
		}
		p.placer.OnListing(p.env, before, m)
		if first == nil {
			first = p.placer.LastIndex()
		}
		if now := p.placer.LastIndex(); now == nil || now != first {
			t.Fatalf("part %d: the index was rebuilt", part)
		}
	}
	if p.store.Len() != 1 {
		t.Errorf("%d pointers are left", p.store.Len())
	}
	p.receiveDigest("upstream", wire.Copy_COPY_PATH)
	p.advance(t, lease.Period+time.Second)
	if p.placer.LastIndex() != nil {
		t.Error("the index is still cached after a lease period")
	}
}
