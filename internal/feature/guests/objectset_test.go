package guests

import (
	"encoding/binary"
	"errors"
	"iter"
	"runtime"
	"slices"
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// numbered returns an ID that ends in i.
func numbered(i int) (id idspace.ID) {
	binary.BigEndian.PutUint32(id[idspace.Size-4:], uint32(i))
	return id
}

// listOf lists the IDs of the half-open ranges in bounds, and then calls end.
func listOf(end func() error, bounds ...int) iter.Seq2[idspace.ID, error] {
	return func(yield func(idspace.ID, error) bool) {
		for r := range slices.Chunk(bounds, 2) {
			for i := r[0]; i < r[1]; i++ {
				if !yield(numbered(i), nil) {
					return
				}
			}
		}
		if err := end(); err != nil {
			yield(idspace.ID{}, err)
		}
	}
}

func mustReplace(t *testing.T, s *objectSet, bounds ...int) {
	t.Helper()
	if err := s.replace(listOf(func() error { return nil }, bounds...)); err != nil {
		t.Fatal(err)
	}
}

// checkIDs checks that got is the IDs of the ranges in bounds.
func checkIDs(t *testing.T, what string, got []idspace.ID, bounds ...int) {
	t.Helper()
	var want []idspace.ID
	for id := range listOf(func() error { return nil }, bounds...) {
		want = append(want, id)
	}
	if !slices.Equal(got, want) {
		t.Errorf("%s: %d objects that are not the ranges %v", what, len(got), bounds)
	}
}

// swept returns the sorted objects that a sweep withdraws with the given result.
func swept(t *testing.T, s *objectSet, result error) (all []idspace.ID) {
	t.Helper()
	err := s.sweep(func(chunk []idspace.ID) error {
		all = append(all, chunk...)
		return result
	})
	if !errors.Is(err, result) {
		t.Errorf("sweep returned %v, want %v", err, result)
	}
	slices.SortFunc(all, idspace.Compare)
	return all
}

func TestObjectSetKeepsOrderOfLatestListing(t *testing.T) {
	const n = sweepChunk + minWindow // several windows and chunks
	s := new(objectSet)
	mustReplace(t, s, 0, n)
	mustReplace(t, s, n-10, n+10, 0, n)
	checkIDs(t, "in order", slices.Collect(s.inOrder()), n-10, n+10, 0, n-10)
	mustReplace(t, s, 5, 7)
	checkIDs(t, "in order", slices.Collect(s.inOrder()), 5, 7)
	checkIDs(t, "withdrawn", swept(t, s, nil), 0, 5, 7, n+10)
	checkIDs(t, "withdrawn again", swept(t, s, nil))
}

func TestObjectSetSurvivesFailures(t *testing.T) {
	failure := errors.New("failure")
	s := new(objectSet)
	mustReplace(t, s, 0, 10)
	err := s.replace(listOf(func() error {
		if !s.has(numbered(9)) {
			t.Error("a member is missing during a listing")
		}
		return failure
	}, 0, 5))
	if !errors.Is(err, failure) {
		t.Errorf("replace returned %v", err)
	}
	checkIDs(t, "members after a failed listing", slices.SortedFunc(s.all(), idspace.Compare), 0, 10)

	mustReplace(t, s, 0, 5)
	checkIDs(t, "failed withdrawal", swept(t, s, failure), 5, 10)
	checkIDs(t, "members", slices.SortedFunc(s.all(), idspace.Compare), 0, 5)
	if s.has(numbered(9)) {
		t.Error("a dropped object is still a member")
	}
	mustReplace(t, s, 0, 7)
	checkIDs(t, "retried withdrawal", swept(t, s, nil), 7, 10)
	checkIDs(t, "members", slices.SortedFunc(s.all(), idspace.Compare), 0, 7)
}

func liveHeap() float64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc)
}

// A million objects take one compact copy, also in the middle of each phase of an update, and the
// memory is released with them.
func TestObjectSetMemory(t *testing.T) {
	const n, changed = 1_000_000, 10_000
	s := new(objectSet)
	base := liveHeap()
	check := func(when string, limit float64) error {
		perObject := (liveHeap() - base) / n
		t.Logf("%s: %.1f bytes per object", when, perObject)
		if perObject > limit {
			t.Errorf("%s: want at most %v bytes per object", when, limit)
		}
		return nil
	}
	mustReplace(t, s, 0, n)
	err := errors.Join(
		s.replace(listOf(func() error { return check("listing", 30) }, changed, n+changed)),
		s.sweep(func([]idspace.ID) error { return check("withdrawing", 30) }))
	for range s.inOrder() {
		err = errors.Join(err, check("publishing", 30))
		break
	}
	mustReplace(t, s)
	if err := errors.Join(err, s.sweep(func([]idspace.ID) error { return nil }), check("empty", 1)); err != nil {
		t.Fatal(err)
	}
	runtime.KeepAlive(s)
}
