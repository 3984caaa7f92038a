package pointers_test

import (
	"errors"
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/core/catalog"
	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

func inSegment(id catalog.ID, i int) string { return fmt.Sprint("segment ", id, " object ", i) }

// newSegment returns a segment of application "a" whose sequence is 1.5.
func newSegment(t *testing.T, id catalog.ID, size int) pointers.SignedSegment {
	guids := make([]idspace.ID, size)
	for i := range guids {
		guids[i] = named(inSegment(id, i))
	}
	objects, err := batch.BuildWhole(idspace.Hex, guids)
	if err != nil {
		t.Fatal(err)
	}
	root := objects.Root()
	like, _ := put{guid: "x", app: "a", server: "s1", sequence: 5}.record()
	return pointers.SignedSegment{
		Contents: catalog.Contents{List: catalog.List{ID: id, App: "a", Objects: objects}}, Signed: new(wire.SignedRecord),
		Record: &wire.BatchRecord{App: "a", Generation: like.Generation, Counter: like.Counter, Count: uint32(size), Roots: root[:]},
		Until:  mono.Time(2 * time.Hour),
	}
}

// fill stores segments of a server until one is refused or limit is reached, and returns their
// number.
func fill(t *testing.T, s *pointers.Store, server string, size, limit int) (n int) {
	t.Helper()
	c := s.HoldCatalog(updateServer(t, s, server, 1), 1)
	for ; c != nil && n < limit; n++ {
		if err := s.PutSegment(c, newSegment(t, catalog.ID(n), size)); errors.Is(err, pointers.ErrCatalogFull) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		s.RefreshCatalog(c, 1)
	}
	return n
}

func TestCatalogAndPointersAreOrderedBySequence(t *testing.T) {
	s := pointers.New(named("me"), pointers.Limits{})
	fill(t, s, "s1", 10, 1)
	for i, c := range []struct {
		sequence        uint64
		withdrawn, live bool
	}{{4, true, true}, {6, true, false}, {4, false, true}, {6, false, true}} {
		d := longLived(inSegment(0, i), "s1")
		d.sequence, d.withdrawn = c.sequence, c.withdrawn
		mustPut(t, s, d, 1, pointers.Stored)
		live, tombstones := s.Live(d.key(), 2, 9), s.Tombstones(d.key(), 2, 9)
		if len(live)+len(tombstones) != 1 || (len(live) == 1) != c.live || c.live && live[0].IsSingle() != (c.sequence > 5) {
			t.Errorf("%+v: live %v, tombstones %v", c, live, tombstones)
		}
	}
}

func TestCatalogExpiresButIsRetained(t *testing.T) {
	s := pointers.New(named("me"), pointers.Limits{})
	fill(t, s, "s1", 10, 1)
	key, c := keyOf(inSegment(0, 3), "a"), s.HeldCatalog(named("s1"))
	now := s.ExpireCatalogs(1)
	if now != mono.Time(1).Add(lease.Life) || len(s.Live(key, now-1, 9)) != 1 {
		t.Fatalf("the catalog is due at %v", now)
	}
	deleteAt := s.ExpireCatalogs(now)
	if last, _ := s.LastServer(key, now); len(s.Live(key, now, 9)) != 0 || s.Len() != 0 || last.Server != named("s1") {
		t.Errorf("after the deadline: %d pointers, last server %v", s.Len(), last)
	}
	offer := newSegment(t, 0, 10)
	offer.Objects = nil
	if err := s.PutSegment(c, offer); err != nil {
		t.Errorf("the retained segment: %v", err)
	}
	if next := s.ExpireCatalogs(deleteAt); next != 0 || s.Stats().Memory != 0 || s.Server(wire.ServerRefTo(named("s1"))) != nil {
		t.Errorf("after the retention: %+v", s.Stats())
	}
	mustCheck(t, s)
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
	s.WithdrawCatalog(s.HeldCatalog(named("large")))
	if n := fill(t, s, "second", 200, 20); n != 20 || s.HeldCatalog(named("large")) != nil {
		t.Errorf("%d segments fit beside an inactive catalog, want 20 in its place", n)
	}
	mustCheck(t, s)
}

func TestCatalogObeysExplicitLimits(t *testing.T) {
	for limits, want := range map[pointers.Limits]int{
		{Memory: 1 << 30, PerServer: 350}: 3, {Memory: 1 << 30, PerNode: 1000}: 5,
	} {
		s := pointers.New(named("me"), limits)
		if n := fill(t, s, "s1", 100, 20); n != want || s.Stats().Refused != 1 {
			t.Errorf("%+v: %d segments of 100 objects, want %d", limits, n, want)
		}
		mustCheck(t, s)
	}
}

func TestMemoryEstimate(t *testing.T) {
	for name, populate := range map[string]func(*pointers.Store){
		"catalog": func(s *pointers.Store) { fill(t, s, "s1", 10_000, 4) },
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
	s, transfer, unsure := pointers.New(named("me"), pointers.Limits{}), pointers.Transfer{Catalog: true}, time.Duration(0)
	for now := mono.Time(1); now < mono.Time(2*time.Hour); now = now.Add(time.Second) {
		if s.Await(transfer, now); s.Incomplete(now) {
			unsure += time.Second
		}
	}
	if unsure < 20*time.Minute || unsure > 21*time.Minute {
		t.Errorf("an endless transfer is awaited for %v of two hours, want 20m", unsure)
	}
}

func TestCatalogLimitsCountRemovedObjects(t *testing.T) {
	s := pointers.New(named("me"), pointers.Limits{Memory: 1 << 20})
	c, seg := s.HoldCatalog(updateServer(t, s, "s1", 1), 1), newSegment(t, 0, 1000)
	for i := range 1000 {
		seg.Removed = seg.Removed.With(i)
	}
	for ; s.PutSegment(c, seg) == nil; seg.ID++ {
		mustCheck(t, s)
	}
	for i := range 200 {
		s.HoldCatalog(updateServer(t, s, fmt.Sprint("sybil ", i), 1), 1)
	}
	if s.HeldCatalog(named("sybil 100")) != nil {
		t.Error("empty catalogs accumulate")
	}
	mustCheck(t, s)
}
