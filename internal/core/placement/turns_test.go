package placement_test

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/core/placement"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Two neighbors list their branches at the same time. Each branch is hashed only once.
func TestBranchesThatAreListedInTurnsAreHashedOnce(t *testing.T) {
	p := newPasser(t)
	hashed := map[string]any{}
	for _, from := range []string{"before", "other"} {
		p.laid(from, wire.Copy_COPY_PATH)
	}
	for part := range 8 {
		for _, from := range []string{"before", "other"} {
			id := p.env.ID(from)
			print := p.known().Branch(id, wire.Copy_COPY_PATH, false).Any().Print()
			m := &wire.Listing{Server: p.server[:], Low: uint64(part) << 61, High: uint64(part)<<61 | math.MaxUint64>>3, Pulse: p.pulse()}
			if m.Low <= print && print <= m.High {
				m.Prints = wire.AppendPrint(nil, print)
			}
			p.placer.OnListing(p.env, id, m)
			now := p.placer.LastIndex()
			if now == nil || part > 0 && now != hashed[from] {
				t.Fatalf("part %d of %s: hashed again", part, from)
			}
			hashed[from] = now
		}
	}
	if p.store.Len() != 1 {
		t.Errorf("%d pointers are left", p.store.Len())
	}
}

// BenchmarkListingsInTurns has two neighbors list, part by part, the same 100 000 pointers that
// both have laid here.
func BenchmarkListingsInTurns(b *testing.B) {
	const objects = 100_000
	s := begin(b, pointers.Limits{}, placement.Config{})
	froms := []idspace.ID{s.ID("n0"), s.ID("n1")}
	for i := range froms {
		s.know(froms[i], time.Duration(10+i)*time.Millisecond)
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
		for _, from := range froms {
			dispatch(s.placer, quiet{s}, from, m)
		}
	}
	server := s.ID("s")
	sv := s.placer.Store.Server(wire.ServerRefTo(server))
	prints := s.placer.Prints(sv.Branch(froms[0], wire.Copy_COPY_PATH, false))
	for b.Loop() {
		low := uint64(0)
		for rest := prints; len(rest) > 0; {
			n := min(len(rest), wire.MaxPrints)
			m := &wire.Listing{Server: server[:], Low: low, High: math.MaxUint64, Pulse: pulse}
			for _, print := range rest[:n] {
				m.Prints = wire.AppendPrint(m.Prints, print)
			}
			if rest = rest[n:]; len(rest) > 0 {
				m.High = rest[0] - 1
			}
			low = m.High + 1
			for _, from := range froms {
				s.placer.OnListing(quiet{s}, from, m)
			}
		}
	}
	if got := sv.Branch(froms[1], wire.Copy_COPY_PATH, false).Len(); got != objects {
		b.Errorf("%d pointers are left", got)
	}
}
