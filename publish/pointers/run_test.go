package pointers_test

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/keyrange"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// inRun names an object of a run. The GUIDs share a prefix, because users need not hash them.
func inRun(id, i int) string { return fmt.Sprintf("%020x%020x", id, i) }

// newRun returns a server's offer of a whole run of application "a" with the sequence 1.5, and the
// run's objects.
func newRun(t *testing.T, s *pointers.Store, server string, id, size int) (pointers.SourceUpdate, pointers.Slice) {
	guids := make([]idspace.ID, size)
	for i := range guids {
		guids[i] = named(inRun(id, i))
	}
	objects, err := batch.BuildWhole(idspace.Hex, guids)
	if err != nil {
		t.Fatal(err)
	}
	root := objects.Root()
	like, _ := put{guid: "x", app: "a", server: "s1", sequence: 5}.record()
	return pointers.SourceUpdate{
		Keys: keyrange.All, Count: size,
		Server: updateServer(t, s, server, 1), From: named(server), Copy: wire.Copy_COPY_RUN_PATH, Signed: new(wire.SignedRecord),
		Record:  &wire.BatchRecord{App: "a", Generation: like.Generation, Counter: like.Counter, Count: uint32(size), Roots: root[:]},
		TTLLeft: time.Hour, Deadline: mono.Time(lease.TTL),
	}, pointers.Slice{List: objects, Keys: keyrange.All}
}

// fill stores runs of a server until one is refused or limit is reached, and returns their number.
func fill(t *testing.T, s *pointers.Store, server string, size, limit int) (n int) {
	for ; n < limit; n++ {
		u, slice := newRun(t, s, server, n, size)
		if _, ok := s.RunTable.AddSlice(s.RunTable.PutSource(u, 1).Run, slice, u.From); !ok {
			break
		}
	}
	return n
}

func TestRunAndPointersAreOrderedBySequence(t *testing.T) {
	s := pointers.New(named("me"), pointers.Limits{})
	fill(t, s, "s1", 10, 1)
	for i, c := range []struct {
		sequence        uint64
		withdrawn, live bool
	}{{4, true, true}, {6, true, false}, {4, false, true}, {6, false, true}} {
		d := longLived(inRun(0, i), "s1")
		d.sequence, d.withdrawn = c.sequence, c.withdrawn
		mustPut(t, s, d, 1, pointers.Stored)
		live, tombstones := s.Live(d.key(), 2, 9), s.Tombstones(d.key(), 2, 9)
		if len(live)+len(tombstones) != 1 || (len(live) == 1) != c.live || (c.live && live[0].IsSingle() != (c.sequence > 5)) {
			t.Errorf("%+v: live %v, tombstones %v", c, live, tombstones)
		}
	}
}

// A restart of the server ends a tombstone, while a stray offer may still include its object.
func TestDroppedTombstoneStillOverridesOlderOffers(t *testing.T) {
	s := pointers.New(named("me"), pointers.Limits{})
	fill(t, s, "s1", 10, 1)
	u, _ := newRun(t, s, "s1", 0, 10)
	offer := func(sequence uint64) {
		like, _ := put{sequence: sequence, server: "s1"}.record()
		u.Record = &wire.BatchRecord{App: "a", Generation: like.Generation, Counter: like.Counter, Count: 10, Roots: u.Record.Roots}
		s.RunTable.PutSource(u, 2)
	}
	dropTombstone := func(i int, sequence uint64) {
		d := longLived(inRun(0, i), "s1")
		d.sequence, d.withdrawn = sequence, true
		mustPut(t, s, d, 1, pointers.Stored)
		s.RemovePlacement(s.Find(d.key(), named("s1")).PlacementList()[0])
	}
	wantLive := func(after string, want ...bool) {
		t.Helper()
		for i := range want {
			if got := len(s.Live(keyOf(inRun(0, i), "a"), 2, 9)) > 0; got != want[i] {
				t.Errorf("after %s, object %d is live: %t", after, i, got)
			}
		}
		mustCheck(t, s)
	}
	dropTombstone(0, 6)
	dropTombstone(1, 4)
	dropTombstone(2, 10)
	offer(5)
	wantLive("a renewal", false, true, false, true)
	offer(7)
	dropTombstone(3, 8)
	wantLive("a newer offer", true, true, false, false)
}

func TestDroppedTombstonesTakeLimitedMemory(t *testing.T) {
	const limit, size = 1 << 16, 1 << 13
	s := pointers.New(named("me"), pointers.Limits{})
	fill(t, s, "s1", size, limit/size+1)
	staysWithdrawn := func(i int) bool {
		d := longLived(inRun(i/size, i%size), "s1")
		d.sequence, d.withdrawn = 6, true
		s.Put(d.deposit(t, s), 1)
		s.RemovePlacement(s.Find(d.key(), named("s1")).PlacementList()[0])
		return len(s.Live(d.key(), 2, 9)) == 0
	}
	for i := range limit + 1 {
		if got := staysWithdrawn(i); got != (i < limit) {
			t.Fatalf("object %d stays withdrawn: %t", i, got)
		}
	}
	first, _ := newRun(t, s, "s1", 0, size)
	s.RunTable.DropSource(s.RunTable.PutSource(first, 2), 2)
	if !staysWithdrawn(limit) {
		t.Error("the end of a run has made no room")
	}
}

func TestRunExpiresButIsRetained(t *testing.T) {
	s := pointers.New(named("me"), pointers.Limits{})
	fill(t, s, "s1", 10, 1)
	key, now := keyOf(inRun(0, 3), "a"), mono.Time(lease.TTL)
	s.RankLast(updateServer(t, s, "s1", 1), named("s1"), 2)
	s.Expire(now, 9)
	if last, _ := s.LastServer(key, now); len(s.Live(key, now, 9)) != 0 || s.Len() != 0 || last.Server != named("s1") {
		t.Errorf("after the deadline: %d pointers, last server %v", s.Len(), last)
	}
	u, _ := newRun(t, s, "s1", 0, 10)
	u.Deadline += now
	s.RunTable.PutSource(u, now)
	if len(s.Live(key, now, 9)) != 1 {
		t.Error("the objects were not retained")
	}
	mustCheck(t, s)
}

func TestNeighborCannotRemoveWhatAnotherOffers(t *testing.T) {
	s := pointers.New(named("me"), pointers.Limits{})
	fill(t, s, "s1", 10, 1)
	key := keyOf(inRun(0, 3), "a")
	u, _ := newRun(t, s, "s1", 0, 10)
	u.Removed = keyrange.Heads{keyrange.Head(idspace.Hex.Salted(key.GUID, 0, 1))}
	for i, from := range []string{"liar", "s1"} {
		u.From = named(from)
		s.RunTable.PutSource(u, 1)
		if live := s.Live(key, 2, 9); len(live) != 1-i {
			t.Errorf("after the removal by %s: %v", from, live)
		}
	}
}

// One server may use most of the memory, but however many flood the store, a small one finds space.
func TestMemoryIsSharedUnderPressure(t *testing.T) {
	s := pointers.New(named("me"), pointers.Limits{Memory: 1 << 20})
	fill(t, s, "large", 200, 1000)
	if used := s.Stats().Used; used < 0.85 || used > 0.9 {
		t.Errorf("one server uses %.2f of the memory, want about 8/9", used)
	}
	for i := 0; ; i++ {
		d := longLived(fmt.Sprint(i), fmt.Sprint("sybil ", i))
		if d.from = "flooder"; d.apply(t, s, 1).Kind == pointers.Full {
			break
		}
	}
	mustPut(t, s, longLived("x", "small"), 1, pointers.Stored)
	if n := fill(t, s, "second", 200, 5); n == 5 {
		t.Fatal("the store is not under pressure")
	}
	s.Expire(mono.Time(lease.TTL), 1000)
	if n := fill(t, s, "second", 200, 20); n != 20 {
		t.Errorf("%d runs fit beside inactive ones, want 20 in their place", n)
	}
	mustCheck(t, s)
}

func TestRunObeysExplicitLimits(t *testing.T) {
	for limits, want := range map[pointers.Limits]int{
		{Memory: 1 << 30, PerServer: 350}: 3, {Memory: 1 << 30, PerNode: 1000}: 5,
	} {
		s := pointers.New(named("me"), limits)
		if n := fill(t, s, "s1", 100, 20); n != want {
			t.Errorf("%+v: %d runs of 100 objects, want %d", limits, n, want)
		}
		mustCheck(t, s)
	}
}

func TestMemoryEstimate(t *testing.T) {
	for name, populate := range map[string]func(*pointers.Store){
		"runs": func(s *pointers.Store) { fill(t, s, "s1", 10_000, 4) },
		"batches": func(s *pointers.Store) {
			for n := range 30 {
				putBatch(t, s, n, 1000)
			}
		},
		"singles": func(s *pointers.Store) {
			for i := range 5000 {
				longLived(fmt.Sprint(i), "s1").apply(t, s, 1)
			}
		},
	} {
		runtime.GC()
		before := heap()
		s := pointers.New(named("me"), pointers.Limits{Memory: 1 << 30})
		populate(s)
		runtime.GC()
		if ratio := float64(s.Stats().Memory) / (1.5 * float64(heap()-before)); ratio < 0.85 || ratio > 1.4 {
			t.Errorf("%s: the estimate is %.2f times the heap with its headroom", name, ratio)
		}
		runtime.KeepAlive(s)
	}
}

func TestAwaitingHasBudget(t *testing.T) {
	s, transfer, unsure := pointers.New(named("me"), pointers.Limits{}), wire.ServerRefTo(named("peer")), time.Duration(0)
	for now := mono.Time(1); now < mono.Time(2*time.Hour); now = now.Add(time.Second) {
		if s.Awaited.Await(transfer, now); s.Awaited.Incomplete(now) {
			unsure += time.Second
		}
	}
	if unsure < 20*time.Minute || unsure > 21*time.Minute {
		t.Errorf("an endless transfer is awaited for %v of two hours, want 20m", unsure)
	}
}

func TestOffersAreBounded(t *testing.T) {
	s := pointers.New(named("me"), pointers.Limits{Memory: 1 << 20})
	for id := 0; !s.MayLack(keyOf("x", "b"), 1); id++ {
		u, _ := newRun(t, s, "flooder", id, 2)
		if s.RunTable.PutSource(u, 1); s.NumRuns() > 1000 {
			t.Fatal("offers accumulate")
		}
	}
	if fill(t, s, "s1", 10, 3) != 3 || s.MayLack(keyOf("x", "b"), mono.Time(2*lease.TTL)) {
		t.Error("the flood locks another server out, or has a lasting effect")
	}
	mustCheck(t, s)
}
