package wire_test

import (
	"math"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"pgregory.net/rapid"
)

func TestBranchesRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := rapid.SliceOf(anyBranch).Draw(t, "branches")
		var packed []byte
		for i, b := range want {
			packed = wire.AppendBranch(packed, b)
			if len(packed) != 64*(i+1) {
				t.Fatalf("%d branches in %d bytes", i+1, len(packed))
			}
		}
		if got := wire.Branches(packed); !slices.Equal(got, want) {
			t.Fatalf("got %v, want %v", got, want)
		}
	})
}

func TestBranchAgeIsRoundedAndClamped(t *testing.T) {
	for age, want := range map[time.Duration]time.Duration{
		-time.Hour:             0,
		-1:                     0,
		99 * time.Millisecond:  0,
		199 * time.Millisecond: 100 * time.Millisecond,
		105 * time.Second:      105 * time.Second,
		2 * time.Hour:          3276700 * time.Millisecond,
		math.MaxInt64:          3276700 * time.Millisecond,
	} {
		for _, seldom := range []bool{false, true} {
			got := wire.Branches(wire.AppendBranch(nil, wire.Branch{Age: age, Seldom: seldom}))
			if len(got) != 1 || got[0].Age != want || got[0].Seldom != seldom {
				t.Errorf("%v, %v became %v, want %v", age, seldom, got, want)
			}
		}
	}
}

func TestBranchNamesRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := rapid.SliceOf(anyBranchName).Draw(t, "names")
		var packed []byte
		for i, n := range want {
			packed = wire.AppendBranchName(packed, n)
			if len(packed) != 9*(i+1) {
				t.Fatalf("%d names in %d bytes", i+1, len(packed))
			}
		}
		if got := wire.BranchNames(packed); !slices.Equal(got, want) {
			t.Fatalf("got %v, want %v", got, want)
		}
	})
}

func TestFingerprintsAndServerRefsRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		prints, servers := rapid.SliceOf(rapid.Uint64()).Draw(t, "prints"), rapid.SliceOf(anyServerRef).Draw(t, "servers")
		var packedPrints, packedServers []byte
		for _, p := range prints {
			packedPrints = wire.AppendPrint(packedPrints, p)
		}
		for _, s := range servers {
			packedServers = append(packedServers, s[:]...)
		}
		if got := wire.Prints(packedPrints); !slices.Equal(got, prints) || len(packedPrints) != 8*len(prints) {
			t.Fatalf("prints %v, want %v", got, prints)
		}
		if got := wire.ServerRefs(packedServers); !slices.Equal(got, servers) {
			t.Fatalf("servers %v, want %v", got, servers)
		}
	})
}

// A Sum must depend only on the current elements of the set, not on the order of insertions or on
// elements that were removed.
func TestSumIsIndependentOfHistory(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		kept, removed := rapid.SliceOf(anySum).Draw(t, "kept"), rapid.SliceOf(anySum).Draw(t, "removed")
		var want, sum wire.Sum
		for _, s := range kept {
			want = want.Plus(s)
		}
		for _, s := range rapid.Permutation(slices.Concat(kept, removed)).Draw(t, "order") {
			sum = sum.Plus(s)
		}
		for _, s := range removed {
			sum = sum.Minus(s)
		}
		if sum != want {
			t.Fatalf("%v, want %v", sum, want)
		}
	})
}

func TestSumCarry(t *testing.T) {
	low, one := wire.Sum{Lo: math.MaxUint64}, wire.Sum{Lo: 1}
	if got := low.Plus(one); got != (wire.Sum{Hi: 1}) {
		t.Errorf("plus: %v", got)
	}
	if got := (wire.Sum{Hi: 1}).Minus(one); got != low {
		t.Errorf("minus: %v", got)
	}
	if got := (wire.Sum{}).Minus(one); got != (wire.Sum{Hi: math.MaxUint64, Lo: math.MaxUint64}) {
		t.Errorf("below zero: %v", got)
	}
}
