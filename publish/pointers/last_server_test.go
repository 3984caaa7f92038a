package pointers_test

import (
	"fmt"
	"math"
	"runtime"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// TestLastServer checks that Store.LastServer still names an unresponsive server after its pointer
// has expired. It must do so until the pointer's record would have expired, or until the server
// sends a newer record.
func TestLastServer(t *testing.T) {
	const until, ends = mono.Time(time.Minute), mono.Time(time.Hour)
	for name, c := range map[string]struct {
		after    func(s *pointers.Store, d put) // runs after the dead server's pointer has expired
		at       mono.Time
		reported bool
	}{
		"after expiry":             {nil, until, true},
		"until the record expires": {nil, ends - mono.Time(time.Second), true},
		"after the record expires": {nil, ends + 1, false},
		"withdrawn by the server": {func(s *pointers.Store, d put) {
			d.withdrawn, d.sequence, d.until = true, d.sequence+1, ends
			mustPut(t, s, d, until, pointers.Stored)
		}, 2 * until, false},
		"withdrawn by another server": {func(s *pointers.Store, d put) {
			d.withdrawn, d.server, d.until = true, "another", ends
			mustPut(t, s, d, until, pointers.Stored)
		}, 2 * until, true},
	} {
		t.Run(name, func(t *testing.T) {
			s := pointers.New(named("s0"), pointers.Limits{})
			d := longLived("x", "s")
			d.left, d.until = time.Duration(ends), until
			mustPut(t, s, d, 0, pointers.Stored)
			s.HidePointers(named("s"), 5)
			if last, ok := s.LastServer(d.key(), 6); !ok || last != (pointers.UnresponsiveServer{Server: named("s"), Since: 5}) {
				t.Errorf("LastServer with a hidden pointer = %v, %v", last, ok)
			}
			if gone, _ := s.Expire(until, math.MaxInt); len(gone) != 1 || s.Len() != 0 {
				t.Fatalf("%d pointers expired, %d remain", len(gone), s.Len())
			}
			if c.after != nil {
				c.after(s, d)
			}
			if last, ok := s.LastServer(d.key(), c.at); ok != c.reported || (ok && last != (pointers.UnresponsiveServer{Server: named("s"), Since: 5})) {
				t.Errorf("%v, %v", last, ok)
			}
			mustCheck(t, s)
		})
	}
}

// TestLastServerIgnoresMovedPointer checks that a live server is not recorded as unresponsive just
// because its pointer has moved to another node.
func TestLastServerIgnoresMovedPointer(t *testing.T) {
	s := pointers.New(named("s0"), pointers.Limits{})
	d := longLived("x", "s")
	p := mustPut(t, s, d, 0, pointers.Stored).Pointer
	p.Server.TokenIssuedAt = 5
	if !s.ExpirePlacement(p.PlacementList()[0], 6) {
		t.Fatal("the pointer was not deleted")
	}
	if last, ok := s.LastServer(d.key(), 7); ok {
		t.Errorf("%v", last)
	}
}

// TestLastServersAreBounded checks that the store remembers the servers of only the most recently
// expired pointers.
func TestLastServersAreBounded(t *testing.T) {
	const limit = 10
	s := pointers.New(named("s0"), pointers.Limits{PerNode: limit})
	for i := range 10 * limit {
		d := longLived(fmt.Sprint("x", i), fmt.Sprint("s", i+1))
		mustPut(t, s, d, mono.Time(i), pointers.Stored)
		s.HidePointers(named(d.server), mono.Time(i+1))
		s.ExpirePlacement(s.Find(d.key(), named(d.server)).PlacementList()[0], mono.Time(i+1))
	}
	known := 0
	for i := range 10 * limit {
		last, ok := s.LastServer(longLived(fmt.Sprint("x", i), "").key(), 10*limit)
		if (ok && last.Server != named(fmt.Sprint("s", i+1))) || (i >= 9*limit && !ok) {
			t.Errorf("object %d: %v, %v", i, last, ok)
		}
		if ok {
			known++
		}
	}
	if known > 2*limit {
		t.Errorf("%d entries are kept", known)
	}
}

// BenchmarkHeapLastServers reports the heap bytes per pointer before and after the pointers of a
// dead server expire.
func BenchmarkHeapLastServers(b *testing.B) {
	const objects = 100_000
	for b.Loop() {
		s := pointers.New(named("s0"), pointers.Limits{PerServer: objects})
		runtime.GC()
		before := heap()
		for i := range objects {
			d := longLived(fmt.Sprint(i), "s")
			d.until = mono.Time(time.Minute)
			s.Put(d.deposit(b, s), 0)
		}
		runtime.GC()
		full := heap() - before
		s.HidePointers(named("s"), 1)
		s.Expire(mono.Time(time.Minute), math.MaxInt)
		runtime.GC()
		b.ReportMetric(float64(full)/objects, "B/held")
		b.ReportMetric(float64(heap()-before)/objects, "B/expired")
		runtime.KeepAlive(s)
	}
}
