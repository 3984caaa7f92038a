package keyrange

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// A model lists which of the keys with three digits are in a range.
type model [1 << 12]bool

const modelShift = headBits - 12

func randomRange(rng *rand.Rand, depth int) (r Range, m model) {
	if depth == 0 {
		masks := make([]uint16, rng.IntN(4))
		for i := range masks {
			masks[i] = []uint16{0xffff, 1 << rng.IntN(radix), uint16(rng.Uint32())}[rng.IntN(3)]
		}
		for key := range m {
			m[key] = true
			for i, mask := range masks {
				m[key] = m[key] && mask>>(key>>(8-4*i)&15)&1 == 1
			}
		}
		return box(masks), m
	}
	a, as := randomRange(rng, depth-1)
	b, bs := randomRange(rng, depth-1)
	op := rng.IntN(3)
	for key := range m {
		m[key] = [...]bool{as[key] || bs[key], as[key] && bs[key], as[key] && !bs[key]}[op]
	}
	return [...]Range{a.Union(b), a.Intersect(b), a.Minus(b)}[op], m
}

func TestRangeMatchesModel(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	for range 300 {
		r, m := randomRange(rng, rng.IntN(4))
		keys := 0
		for key, want := range m {
			if r.Has(uint64(key)<<modelShift|rng.Uint64()>>12) != want {
				t.Fatalf("%x: Has(%03x) is not %v", r, key, want)
			}
			if want {
				keys++
			}
		}
		for bits := range 13 {
			head := rng.Uint64()
			block := m[head>>modelShift&^(1<<(12-bits)-1):][:1<<(12-bits)]
			if some, all := r.HasPrefix(head, bits); some != slices.Contains(block, true) || all == slices.Contains(block, false) {
				t.Fatalf("%x: HasPrefix(%x, %d) = %v, %v", r, head, bits, some, all)
			}
		}
		wide := r.Widen(12)
		if r.Check() != nil || r.Fraction() != float64(keys)/float64(len(m)) || len(wide) > 12 || !wide.Covers(r) {
			t.Fatalf("%x with %d keys: %v, fraction %v, widened to %x", r, keys, r.Check(), r.Fraction(), wide)
		}
	}
}

func TestPartitionAgreesWithDistances(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	for range 200 {
		space, _ := idspace.NewSpace(160, 1<<rng.IntN(3))
		nodes, k := make([]idspace.ID, rng.IntN(20)), 1+rng.IntN(4)
		for i := range nodes {
			nodes[i] = keyOf(rng.Uint64() >> (rng.IntN(4) * rng.IntN(8))) // some share long prefixes
		}
		closest := func(key idspace.ID) []idspace.ID {
			byDistance := func(a, b idspace.ID) int { return cmp.Compare(space.Delta(&a, &key), space.Delta(&b, &key)) }
			return slices.SortedFunc(slices.Values(nodes), byDistance)[:min(k, len(nodes))]
		}
		cells := Partition(space, All, nodes, k)
		for range 50 {
			head := rng.Uint64()
			with := slices.DeleteFunc(slices.Clone(cells), func(c Cell) bool { return !c.Range.Has(head) })
			if len(with) != 1 || !slices.Equal(closest(with[0].Key), closest(keyOf(head))) {
				t.Fatalf("%d closest of %v: %x is in %v", k, nodes, head, with)
			}
		}
	}
}

func TestCheckLimitsDepth(t *testing.T) {
	deepest := Prefix(idspace.Hex, keyOf(7), 40)
	if deepest.Check() != nil || !deepest.Has(7) || deepest.Has(6) || ("\x01\x00\x01"+deepest).Check() == nil {
		t.Errorf("the deepest range is %x", deepest)
	}
}

func FuzzRange(f *testing.F) {
	f.Add("\x02\x00\x01\x00\x00\x06\x01\x0f\x00\x00", "\x01\x00\x03\x00")
	f.Add("\x01\xff\xff\x00", "\x01\x00")
	f.Fuzz(func(t *testing.T, x, y string) {
		a, b := Range(x), Range(y)
		if a.Check() == nil && b.Check() == nil && (a.Minus(b).Union(a.Intersect(b)) != a || a.Union(b).Check() != nil) {
			t.Errorf("%x and %x", a, b)
		}
	})
}
