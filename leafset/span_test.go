package leafset_test

import (
	"slices"
	"testing"

	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"pgregory.net/rapid"
)

// model is a ring of 256 IDs. It holds the true set of live nodes, and the leaf set under test,
// which belongs to the node with ID home.
type model struct {
	set   *leafset.Set
	alive [256]bool
}

const home = 100

func place(n int) idspace.ID { return idspace.ID{byte(n)} }

// randomPeer returns a random live node other than home, or false if there is none.
func (w *model) randomPeer(t *rapid.T) (int, bool) {
	var all []int
	for n, lives := range w.alive {
		if lives && n != home {
			all = append(all, n)
		}
	}
	if len(all) == 0 {
		return 0, false
	}
	return rapid.SampledFrom(all).Draw(t, "who"), true
}

// claim returns a truthful Claim by the node with ID "of". The claimed span extends over "up" IDs
// clockwise and "down" IDs counterclockwise.
func (w *model) claim(of, up, down int) *leafset.Claim {
	c := &leafset.Claim{Of: place(of), Up: place(of), Down: place(of)}
	for i := 1; i <= up; i++ {
		if n := (of + i) % 256; w.alive[n] {
			c.Up, c.Named = place(n), append(c.Named, place(n))
		}
	}
	for i := 1; i <= down; i++ {
		if n := (of - i + 256) % 256; w.alive[n] {
			c.Down, c.Named = place(n), append(c.Named, place(n))
		}
	}
	return c
}

// covered returns the IDs for which Covered is true. It also checks that a random arc is covered
// only if all of its IDs are.
func (w *model) covered(t *rapid.T) (all []int) {
	for n := range 256 {
		if n != home && w.set.Covered(place(n), place(n)) {
			all = append(all, n)
		}
	}
	lo := rapid.IntRange(1, 255).Draw(t, "lo")
	hi := rapid.IntRange(lo, 255).Draw(t, "hi")
	want := true
	for i := lo; i <= hi; i++ {
		want = want && slices.Contains(all, (home+i)%256)
	}
	if got := w.set.Covered(place(home+lo), place(home+hi)); got && !want {
		t.Fatalf("%v covers from %d to %d, but not every ID in between: %v", w.set, lo, hi, all)
	}
	return all
}

// Every live node on the covered span must be a member. The test assumes that the set is told of
// every new node, that Bury is called only for dead nodes, and that peers' claims are truthful.
func TestSpanContainsOnlyMembers(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := &model{set: leafset.New(place(home), rapid.IntRange(1, 5).Draw(t, "side"))}
		w.alive[home] = true
		t.Repeat(map[string]func(*rapid.T){
			"join": func(t *rapid.T) {
				n := rapid.IntRange(0, 255).Draw(t, "place")
				w.alive[n] = true
				w.set.Insert(place(n))
			},
			"fail": func(t *rapid.T) {
				if n, ok := w.randomPeer(t); ok {
					w.alive[n] = false
					w.set.Bury(place(n))
				}
			},
			"remove live node": func(t *rapid.T) {
				if n, ok := w.randomPeer(t); ok {
					w.set.Remove(place(n))
				}
			},
			"join without contact": func(t *rapid.T) {
				n := rapid.IntRange(0, 255).Draw(t, "place")
				if n != home && !w.alive[n] {
					w.alive[n] = true
					w.set.Doubt(place(n)) // a peer reports the new node
				}
			},
			"insert without claim": func(t *rapid.T) {
				if n, ok := w.randomPeer(t); ok {
					w.set.Insert(place(n))
				}
			},
			"claim": func(t *rapid.T) {
				if n, ok := w.randomPeer(t); ok {
					w.set.Vouch(w.claim(n, rapid.IntRange(0, 100).Draw(t, "up"), rapid.IntRange(0, 100).Draw(t, "down")))
				}
			},
			"": func(t *rapid.T) {
				if err := w.set.Check(); err != nil {
					t.Fatal(err)
				}
				for _, n := range w.covered(t) {
					if w.alive[n] && !w.set.Has(place(n)) {
						t.Fatalf("live node %d is on the covered span of %v but is not a member", n, w.set)
					}
				}
			},
		})
	})
}

// If peers' truthful claims span the whole ring, the covered span must grow to include all members.
func TestSpanCompletedByClaims(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := &model{set: leafset.New(place(home), rapid.IntRange(1, 4).Draw(t, "side"))}
		for _, n := range rapid.SliceOfNDistinct(rapid.IntRange(0, 255), 1, 12, rapid.ID).Draw(t, "lives") {
			w.alive[n] = true
			w.set.Insert(place(n))
		}
		w.alive[home] = true
		for _, id := range w.set.All() {
			w.set.Vouch(w.claim(int(id[0]), 255, 255))
		}
		if !w.set.Complete() {
			up, down := w.set.Span()
			t.Fatalf("%v is covered %d up and %d down", w.set, up, down)
		}
	})
}

// Only a peer's Claim extends the covered span; adding members does not.
func TestSpanGrowsOnlyByClaims(t *testing.T) {
	s := leafset.New(place(home), 2)
	for _, n := range []int{90, 95, 105, 110} {
		s.Insert(place(n))
	}
	span := func() [2]int {
		up, down := s.Span()
		return [2]int{up, down}
	}
	claim := func(of, up, down int, named ...int) *leafset.Claim {
		c := &leafset.Claim{Of: place(of), Up: place(up), Down: place(down)}
		for _, n := range named {
			c.Named = append(c.Named, place(n))
		}
		return c
	}
	for _, step := range []struct {
		name string
		do   func()
		want [2]int
	}{
		{"initially", func() {}, [2]int{0, 0}},
		{"claim not adjacent to the span", func() { s.Vouch(claim(110, 120, 105, 105, 120)) }, [2]int{0, 0}},
		{"claim by the adjacent node", func() { s.Vouch(claim(105, 105, 100, 100)) }, [2]int{1, 0}},
		{"earlier claim is now adjacent", func() { s.Vouch(claim(110, 120, 105, 105, 120)) }, [2]int{2, 0}},
		{"claim lists an unknown node", func() { s.Vouch(claim(95, 100, 80, 100, 92, 90, 80)) }, [2]int{2, 1}},
		{"unknown node is reported", func() { s.Doubt(place(107)) }, [2]int{1, 1}},
		{"claim omits the unknown node", func() { s.Vouch(claim(105, 110, 100, 100, 110)) }, [2]int{2, 1}},
		{"closest member dies", func() { s.Bury(place(105)) }, [2]int{1, 1}},
		{"live member is removed", func() { s.Remove(place(110)) }, [2]int{0, 1}},
	} {
		step.do()
		if span() != step.want {
			t.Fatalf("%s: %v, want %v", step.name, span(), step.want)
		}
	}
}

// Claim.Denies must be true for a node that lies on the claimed span but is not listed, and false
// for every node outside the span.
func TestClaimDeniesUnlistedNodes(t *testing.T) {
	around := &leafset.Claim{Of: place(100), Up: place(110), Down: place(95), Named: []idspace.ID{place(95), place(104), place(110), place(120)}}
	edge := &leafset.Claim{Of: place(100), Up: place(100), Down: place(100)}
	for n, denied := range map[int]bool{90: false, 95: false, 97: true, 100: false, 102: true, 104: false, 109: true, 110: false, 112: false, 120: false} {
		if around.Denies(place(n)) != denied {
			t.Errorf("Denies(%d) = %v for the span 95 to 110 that lists 104", n, !denied)
		}
		if edge.Denies(place(n)) {
			t.Errorf("%d is denied by an empty claim", n)
		}
	}
}
