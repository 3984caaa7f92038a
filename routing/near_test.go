package routing_test

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/routing"
	"github.com/tapestry-dolr/tapestry/surrogate"
	"pgregory.net/rapid"
)

// For each RTT tier, Near returns the key's root among this node and the neighbors in that tier.
func TestNearReturnsRootOfEachTier(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	bounds := [...]time.Duration{routing.Circles[0], routing.Circles[1], links.SiteRTT}
	var found [len(bounds) + 1]int
	for range 2000 {
		self := randomID(rng)
		table := links.New(links.Config{}.WithDefaults())
		tables := &surrogate.Tables{
			Space: idspace.Hex, Self: self, Map: neighbormap.New(idspace.Hex, self, 3), Leaves: leafset.New(self, 8),
		}
		close := make([][]idspace.ID, len(bounds))
		for i := range close {
			close[i] = []idspace.ID{self}
		}
		for i := range rng.IntN(20) {
			id := randomID(rng)
			table.Open(id)
			if i%4 == 0 {
				continue // leave this neighbor without an RTT sample
			}
			rtt := time.Duration(rng.IntN(120)) * time.Millisecond
			table.Sample(id, rtt)
			for i, within := range bounds {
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
			t.Fatalf("Near = %v, want %v (self %v)", got, want, self)
		}
		found[len(want)]++
	}
	if slices.Contains(found[:], 0) {
		t.Fatalf("runs with 0 to 3 near nodes: %v; want at least one of each", found)
	}
}

// Config.Alone disables near nodes.
func TestNearDisabledByAlone(t *testing.T) {
	near := func(cfg routing.Config) []idspace.ID {
		table := links.New(links.Config{}.WithDefaults())
		tables := &surrogate.Tables{Space: idspace.Hex, Map: neighbormap.New(idspace.Hex, idspace.ID{}, 3), Leaves: leafset.New(idspace.ID{}, 8)}
		next := idspace.ID{1}
		table.Open(next)
		table.Sample(next, time.Millisecond)
		return routing.New(cfg, tables, table).Near(next)
	}
	if with, without := near(routing.Config{}), near(routing.Config{Alone: true}); len(with) != 1 || len(without) != 0 {
		t.Errorf("Near = %v by default and %v with Alone, want one node and none", with, without)
	}
}

// The results of Near change only when the Surroundings hash changes.
func TestNearFollowsSurroundings(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		table := links.New(links.Config{}.WithDefaults())
		self := idspace.ID{7}
		tables := &surrogate.Tables{Space: idspace.Hex, Self: self, Map: neighbormap.New(idspace.Hex, self, 3), Leaves: leafset.New(self, 8)}
		router := routing.New(routing.Config{}.WithDefaults(), tables, table)
		nearNodes := func() (all [][]idspace.ID) {
			for first := range 16 {
				all = append(all, router.Near(idspace.ID{byte(first << 4)}))
			}
			return all
		}
		surroundings, before := router.Surroundings(), nearNodes()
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
					surroundings, before = now, nearNodes()
				} else if !reflect.DeepEqual(before, nearNodes()) {
					t.Fatalf("near nodes of %v changed, but Surroundings did not", self)
				}
			},
		})
	})
}
