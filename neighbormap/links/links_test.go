package links_test

import (
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

func id(b byte) idspace.ID { return idspace.ID{0: b} }

// Timeouts follow Jacobson's algorithm with Bamboo's constants. After the first RTT sample, the
// timeout is four times that sample; later it is srtt + 4·rttvar. Slack is added in both
// cases.
func TestTimeoutFollowsJacobson(t *testing.T) {
	table := links.New(links.Config{}.WithDefaults())
	if got := table.Timeout(id(1)); got != 500*time.Millisecond {
		t.Errorf("without a link: %v", got)
	}
	table.Open(id(1)).Mine = wire.Use_USE_LEAF
	table.Sample(id(1), 100*time.Millisecond)
	if got := table.Timeout(id(1)); got != 410*time.Millisecond {
		t.Errorf("after one sample of 100 ms: %v, want 4 × 100 ms and 10 ms of slack", got)
	}
	for range 100 {
		table.Sample(id(1), 100*time.Millisecond)
	}
	if got := table.Timeout(id(1)); got < 110*time.Millisecond || got > 112*time.Millisecond {
		t.Errorf("after many samples of 100 ms: %v, want close to 110 ms", got)
	}
	table.BackOff(id(1))
	table.BackOff(id(1))
	if got := table.Timeout(id(1)); got < 440*time.Millisecond || got > 448*time.Millisecond {
		t.Errorf("after two losses: %v, want four times as long", got)
	}
	if got := table.ProbeTimeout(id(1)); got > 112*time.Millisecond {
		t.Errorf("probe timeout after two losses: %v, want no doubling", got)
	}
	for range 100 {
		table.BackOff(id(1))
	}
	if got := table.Timeout(id(1)); got != 5*time.Second {
		t.Errorf("after very many losses: %v, want the cap", got)
	}
	table.Sample(id(1), 100*time.Millisecond)
	if got := table.Timeout(id(1)); got > 112*time.Millisecond {
		t.Errorf("a sample did not end the doubling: %v", got)
	}
}

// TestRoomForEvictsLowestWorth compares RoomFor with a brute-force search over random link
// requests.
func TestRoomForEvictsLowestWorth(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		table := links.New(links.Config{Cap: 8}.WithDefaults())
		for range rapid.IntRange(1, 60).Draw(t, "steps") {
			who := id(byte(rapid.IntRange(1, 20).Draw(t, "who")))
			use := wire.Use(rapid.IntRange(1, int(wire.Use_USE_LEAF)).Draw(t, "use"))
			by := links.Side(rapid.IntRange(0, 1).Draw(t, "by"))
			victim, ok := table.RoomFor(who, use, by)
			if want := slices.ContainsFunc(evictable(table, by), func(l *links.Link) bool { return outranked(l, use) }); ok != (want || table.Linked(who) || table.Count() < table.Cap()) {
				t.Fatalf("RoomFor(%s, %s, %d) = %v, brute force gives %v", who.Short(), use.Name(), by, ok, want)
			}
			if !ok {
				continue
			}
			if victim != nil {
				for _, l := range evictable(table, by) {
					if l.Worth() < victim.Worth() {
						t.Fatalf("%s is evicted, but %s is worth less", victim.ID.Short(), l.ID.Short())
					}
				}
				table.Close(victim.ID)
			}
			l := table.Open(who)
			if rapid.Bool().Draw(t, "mine") {
				l.Mine = use
			} else {
				l.Theirs, l.Until = use, mono.Time(1)
			}
			if err := table.Check(); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// outranked reports whether link l is worth less than a new link with the given use.
func outranked(l *links.Link, use wire.Use) bool {
	oneSided := l.Theirs == wire.Use_USE_LEAF && l.Mine != wire.Use_USE_LEAF
	return max(l.Mine, l.Asked) < use && (l.Theirs < use || (oneSided && use > wire.Use_USE_SOLE))
}

// evictable returns the links that may be evicted for a new link that side by requests. Once half
// of the table consists of links that only the neighbor uses, a neighbor's request may evict only
// such links.
func evictable(table *links.Table, by links.Side) []*links.Link {
	theirs := slices.DeleteFunc(slices.Clone(table.All()), func(l *links.Link) bool { return l.Mine != wire.Use_USE_NONE })
	if by == links.Ours || 2*len(theirs) < table.Cap() {
		return table.All()
	}
	return theirs
}

func TestExpiredBackpointersAreListed(t *testing.T) {
	table := links.New(links.Config{}.WithDefaults())
	for b := range byte(4) {
		l := table.Open(id(b))
		l.Theirs, l.Until = wire.Use_USE_LEAF, mono.Time(b)
	}
	if late := table.Expired(mono.Time(2)); len(late) != 2 || late[0].ID != id(0) || late[1].ID != id(1) {
		t.Errorf("%d links expired at time 2, want those of 0 and 1", len(late))
	}
}

func TestConfigRejectsInvalidValues(t *testing.T) {
	for _, c := range []links.Config{{Cap: 3}, {Cap: 9, Clients: -1}} {
		if c.WithDefaults().Validate() == nil {
			t.Errorf("Validate accepted %+v", c)
		}
	}
}

// TestLinkLookup compares the table with a Go map over a random sequence of opens and closes. Many
// of the IDs share a prefix.
func TestLinkLookup(t *testing.T) {
	named := func(b byte) idspace.ID { return idspace.ID{0: b % 3, 15: b} }
	rapid.Check(t, func(t *rapid.T) {
		table, plain := links.New(links.Config{}.WithDefaults()), map[byte]bool{}
		for range rapid.IntRange(1, 100).Draw(t, "steps") {
			who := rapid.ByteRange(0, 20).Draw(t, "who")
			plain[who] = rapid.Bool().Draw(t, "open")
			if plain[who] {
				table.Open(named(who)).Mine = wire.Use_USE_LEAF
			} else {
				table.Close(named(who))
			}
			if err := table.Check(); err != nil {
				t.Fatal(err)
			}
			for b := range byte(21) {
				if l := table.Link(named(b)); (l != nil) != plain[b] || (l != nil && l.ID != named(b)) {
					t.Fatalf("link %d: %v, want %v", b, l, plain[b])
				}
			}
		}
	})
}

func TestQueueOfAJoinIsForgotten(t *testing.T) {
	const ms = time.Millisecond
	for first, forgotten := range map[time.Duration]bool{400 * ms: false, 401 * ms: true, 3000 * ms: true} {
		table := links.New(links.Config{}.WithDefaults())
		table.Open(id(1)).Mine = wire.Use_USE_LEAF
		table.Sample(id(1), first)
		table.Sample(id(1), 100*ms)
		if got := table.Timeout(id(1)); (got == 410*ms) != forgotten {
			t.Errorf("after samples of %v and 100 ms, the timeout is %v", first, got)
		}
	}
}
