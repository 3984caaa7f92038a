package placement_test

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/placement"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// When two neighbors' Listing messages are interleaved, the pointers from each neighbor are still
// hashed only once.
func TestFingerprintIndexWithInterleavedListings(t *testing.T) {
	p := newTransitNode(t)
	hashed := map[string]any{}
	for _, from := range []string{"upstream", "other"} {
		p.receivePointer(from, wire.Copy_COPY_PATH)
	}
	for part := range 8 {
		for _, from := range []string{"upstream", "other"} {
			id := p.env.ID(from)
			fingerprint := p.serverEntry().Branch(id, wire.Copy_COPY_PATH, false).Any().Fingerprint()
			m := &wire.Listing{Server: p.server[:], Low: uint64(part) << 61, High: uint64(part)<<61 | math.MaxUint64>>3, Pulse: p.pulse()}
			if m.Low <= fingerprint && fingerprint <= m.High {
				m.Prints = wire.AppendPrint(nil, fingerprint)
			}
			p.placer.OnListing(p.env, id, m)
			now := p.placer.LastIndex()
			if now == nil || (part > 0 && now != hashed[from]) {
				t.Fatalf("part %d of %s: the index was rebuilt", part, from)
			}
			hashed[from] = now
		}
	}
	if p.store.Len() != 1 {
		t.Errorf("%d pointers are left", p.store.Len())
	}
}

// BenchmarkInterleavedListings measures interleaved multi-message listings from two neighbors that
// have both stored the same 100,000 pointers at this node.
func BenchmarkInterleavedListings(b *testing.B) {
	const objects = 100_000
	s := newHarness(b, pointers.Limits{}, placement.Config{})
	senders := []idspace.ID{s.ID("n0"), s.ID("n1")}
	for i := range senders {
		s.addNeighbor(senders[i], time.Duration(10+i)*time.Millisecond)
	}
	chain := lease.New([4]uint64{1})
	anchor := chain.Anchor()
	record := envtest.Seal(wire.NodeKind, "s", &wire.NodeRecord{Network: envtest.Network, Peer: []byte("s"), Generation: 1, Lease: anchor[:]})
	pulse := &wire.Pulse{Token: anchor[:]}
	for j := 0; j < objects; {
		m := &wire.Deposit{Server: record, Pulse: pulse}
		for ; j < objects && len(m.Laid) < wire.MaxLaid; j++ {
			guid := s.ID(fmt.Sprintf("o%d", j))
			m.Laid = append(m.Laid, &wire.Laid{Pointer: envtest.Pointer("s", pointerOf(s, "s", guid, 1)), Roots: roots, LeftS: recordS})
		}
		for _, from := range senders {
			dispatch(s.placer, discardEnv{s}, from, m)
		}
	}
	server := s.ID("s")
	sv := s.store.Server(wire.ServerRefTo(server))
	fingerprints := s.placer.Fingerprints(sv.Branch(senders[0], wire.Copy_COPY_PATH, false))
	for b.Loop() {
		low := uint64(0)
		for rest := fingerprints; len(rest) > 0; {
			n := min(len(rest), wire.MaxPrints)
			m := &wire.Listing{Server: server[:], Low: low, High: math.MaxUint64, Pulse: pulse}
			for _, fingerprint := range rest[:n] {
				m.Prints = wire.AppendPrint(m.Prints, fingerprint)
			}
			rest = rest[n:]
			if len(rest) > 0 {
				m.High = rest[0] - 1
			}
			low = m.High + 1
			for _, from := range senders {
				s.placer.OnListing(discardEnv{s}, from, m)
			}
		}
	}
	if got := sv.Branch(senders[1], wire.Copy_COPY_PATH, false).Len(); got != objects {
		b.Errorf("%d pointers are left", got)
	}
}
