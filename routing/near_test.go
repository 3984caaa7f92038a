package routing_test

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/links"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/routing"
	"github.com/tapestry-dolr/tapestry/surrogate"
	"pgregory.net/rapid"
)

// For each circle, Near names the root among this node and the neighbors measured to be within it.
func TestNearIsTheRootWithinEachCircle(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	var found [len(routing.Circles) + 1]int
	for range 200 {
		self := randomID(rng)
		table := links.New(links.Config{}.WithDefaults())
		tables := &surrogate.Tables{
			Space: idspace.Hex, Self: self, Map: neighbormap.New(idspace.Hex, self, 3), Leaves: leafset.New(self, 8),
		}
		close := make([][]idspace.ID, len(routing.Circles))
		for i := range close {
			close[i] = []idspace.ID{self}
		}
		for i := range rng.IntN(20) {
			id := randomID(rng)
			table.Open(id)
			if i%4 == 0 {
				continue // never measured
			}
			rtt := time.Duration(rng.IntN(120)) * time.Millisecond
			table.Sample(id, rtt)
			for i, within := range routing.Circles {
				if rtt <= within {
					close[i] = append(close[i], id)
				}
			}
		}
		key := randomID(rng)
		var want []idspace.ID
		for _, circle := range close {
			if root := surrogate.Root(idspace.Hex, circle, key); root != self && !slices.Contains(want, root) {
				want = append(want, root)
			}
		}
		if got := routing.New(routing.Config{}.WithDefaults(), tables, table).Near(key); !slices.Equal(got, want) {
			t.Fatalf("Near = %v; the roots of those near are %v, this node %v", got, want, self)
		}
		found[len(want)]++
	}
	if slices.Contains(found[:], 0) {
		t.Fatalf("so many had none, one and two near nodes: %v; the test says nothing", found)
	}
}

// Config.Alone switches near nodes off.
func TestAloneHasNoNearNodes(t *testing.T) {
	near := func(cfg routing.Config) []idspace.ID {
		table := links.New(links.Config{}.WithDefaults())
		tables := &surrogate.Tables{Space: idspace.Hex, Map: neighbormap.New(idspace.Hex, idspace.ID{}, 3), Leaves: leafset.New(idspace.ID{}, 8)}
		next := idspace.ID{1}
		table.Open(next)
		table.Sample(next, time.Millisecond)
		return routing.New(cfg, tables, table).Near(next)
	}
	if with, without := near(routing.Config{}), near(routing.Config{Alone: true}); len(with) != 1 || len(without) != 0 {
		t.Errorf("near %v, and alone %v", with, without)
	}
}

// While Surroundings stays the same, Near does too.
func TestNearFollowsSurroundings(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		table := links.New(links.Config{}.WithDefaults())
		self := idspace.ID{7}
		tables := &surrogate.Tables{Space: idspace.Hex, Self: self, Map: neighbormap.New(idspace.Hex, self, 3), Leaves: leafset.New(self, 8)}
		router := routing.New(routing.Config{}.WithDefaults(), tables, table)
		said := func() (all [][]idspace.ID) {
			for first := range 16 {
				all = append(all, router.Near(idspace.ID{byte(first << 4)}))
			}
			return all
		}
		surroundings, before := router.Surroundings(), said()
		id := rapid.Custom(func(t *rapid.T) idspace.ID { return idspace.ID{rapid.ByteRange(8, 255).Draw(t, "first")} })
		t.Repeat(map[string]func(*rapid.T){
			"measure": func(t *rapid.T) {
				id := id.Draw(t, "id")
				table.Open(id)
				table.Sample(id, time.Duration(rapid.IntRange(1, 100).Draw(t, "ms"))*time.Millisecond)
			},
			"close": func(t *rapid.T) { table.Close(id.Draw(t, "id")) },
			"": func(t *rapid.T) {
				if now := router.Surroundings(); now != surroundings {
					surroundings, before = now, said()
				} else if !reflect.DeepEqual(before, said()) {
					t.Fatalf("others are near %v", self)
				}
			},
		})
	})
}
