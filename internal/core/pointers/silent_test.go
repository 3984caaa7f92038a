package pointers_test

import (
	"fmt"
	"math"
	"runtime"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// TestTheLastServerIsRemembered from when it falls silent until the record of the object would have
// run out, unless it says something newer of the object.
func TestTheLastServerIsRemembered(t *testing.T) {
	const until, ends = mono.Time(time.Minute), mono.Time(time.Hour)
	for name, c := range map[string]struct {
		after  func(s *pointers.Store, d put) // the server has died, and its pointer is forgotten
		at     mono.Time
		silent bool
	}{
		"soon":                     {nil, until, true},
		"to the end of the record": {nil, ends - mono.Time(time.Second), true},
		"not after that":           {nil, ends + 1, false},
		"it has taken the object back": {func(s *pointers.Store, d put) {
			d.withdrawn, d.sequence, d.until = true, d.sequence+1, ends
			demandPut(t, s, d, until, pointers.Stored)
		}, 2 * until, false},
		"another has taken it back": {func(s *pointers.Store, d put) {
			d.withdrawn, d.server, d.until = true, "another", ends
			demandPut(t, s, d, until, pointers.Stored)
		}, 2 * until, true},
	} {
		t.Run(name, func(t *testing.T) {
			s := pointers.New(named("s0"), pointers.Limits{})
			d := long("x", "s")
			d.left, d.until = time.Duration(ends), until
			demandPut(t, s, d, 0, pointers.Stored)
			s.HidePointers(named("s"), 5)
			if last, ok := s.LastServer(d.key(), 6); !ok || last != (pointers.SilentServer{Server: named("s"), Since: 5}) {
				t.Errorf("while its pointer is held %v, %v", last, ok)
			}
			if gone, _ := s.Expire(until, math.MaxInt); len(gone) != 1 || s.Len() != 0 {
				t.Fatalf("%d pointers are forgotten, %d held", len(gone), s.Len())
			}
			if c.after != nil {
				c.after(s, d)
			}
			if last, ok := s.LastServer(d.key(), c.at); ok != c.silent || ok && last != (pointers.SilentServer{Server: named("s"), Since: 5}) {
				t.Errorf("%v, %v", last, ok)
			}
			demandSound(t, s)
		})
	}
}

// TestAServerThatLivesIsNotCalledSilent only because what it has published lies elsewhere now.
func TestAServerThatLivesIsNotCalledSilent(t *testing.T) {
	s := pointers.New(named("s0"), pointers.Limits{})
	d := long("x", "s")
	p := demandPut(t, s, d, 0, pointers.Stored).Pointer
	p.Server.TokenMade = 5
	if !s.ExpirePlacement(p.PlacementList()[0], 6) {
		t.Fatal("it is not forgotten")
	}
	if last, ok := s.LastServer(d.key(), 7); ok {
		t.Errorf("%v", last)
	}
}

// TestLastServersAreBounded: of many objects the latest are remembered.
func TestLastServersAreBounded(t *testing.T) {
	const most = 10
	s := pointers.New(named("s0"), pointers.Limits{PerNode: most})
	for i := range 10 * most {
		d := long(fmt.Sprint("x", i), fmt.Sprint("s", i+1))
		demandPut(t, s, d, mono.Time(i), pointers.Stored)
		s.HidePointers(named(d.server), mono.Time(i+1))
		s.ExpirePlacement(s.Find(d.key(), named(d.server)).PlacementList()[0], mono.Time(i+1))
	}
	known := 0
	for i := range 10 * most {
		last, ok := s.LastServer(long(fmt.Sprint("x", i), "").key(), 10*most)
		if ok && last.Server != named(fmt.Sprint("s", i+1)) || i >= 9*most && !ok {
			t.Errorf("object %d: %v, %v", i, last, ok)
		}
		if ok {
			known++
		}
	}
	if known > 2*most {
		t.Errorf("%d are remembered", known)
	}
}

// BenchmarkHeapSilent is what is left of each pointer of a dead server.
func BenchmarkHeapSilent(b *testing.B) {
	const objects = 100_000
	for b.Loop() {
		s := pointers.New(named("s0"), pointers.Limits{PerServer: objects})
		runtime.GC()
		before := heap()
		for i := range objects {
			d := long(fmt.Sprint(i), "s")
			d.until = mono.Time(time.Minute)
			s.Put(d.deposit(b, s), 0)
		}
		runtime.GC()
		full := heap() - before
		s.HidePointers(named("s"), 1)
		s.Expire(mono.Time(time.Minute), math.MaxInt)
		runtime.GC()
		b.ReportMetric(float64(full)/objects, "B/held")
		b.ReportMetric(float64(heap()-before)/objects, "B/silent")
		runtime.KeepAlive(s)
	}
}
