package journal

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/failstore"

	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

var epoch = time.Unix(1_800_000_000, 0)

func expiringKeys(first, count int) (keys []pointers.Key) {
	for i := range count {
		keys = append(keys, pointers.Key{GUID: key(first + i).GUID, App: ExpiringApp})
	}
	return keys
}

// openAt opens a journal with its deadlines, and returns the number of its published objects.
func openAt(t *testing.T, s datastore.Batching, now time.Time) (j *Journal, published int) {
	t.Helper()
	j, records, err := Open(t.Context(), s, "main", self)
	if err == nil {
		err = j.LoadDeadlines(t.Context(), records, now)
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range records.Segments {
		published += c.Len()
	}
	return j, published + len(records.Published[ExpiringApp])
}

// A deadlineHistory applies random changes to a journal, whose log sometimes fails, and to a model.
type deadlineHistory struct {
	t       *testing.T
	rand    *rand.Rand
	journal *Journal
	now     time.Time
	faulty  bool
	model   map[pointers.Key]time.Time // the published objects; the zero time if pinned
}

func (h *deadlineHistory) fault(op string) error {
	if h.faulty && op != "sync" && h.rand.IntN(5) == 0 {
		return errors.New("disk failure")
	}
	return nil
}

func (h *deadlineHistory) change(ctx context.Context, step int) error {
	keys := expiringKeys(h.rand.IntN(200), 1+h.rand.IntN(100))
	e := h.journal.Lock(keys...)
	defer e.Unlock()
	var at time.Time
	record := e.Pin
	switch h.rand.IntN(6) {
	case 0:
		for _, key := range keys {
			delete(h.model, key)
		}
		return e.MarkWithdrawn(ctx)
	case 1, 2, 3, 4:
		at = h.now.Add(time.Duration(1+h.rand.IntN(20)) * time.Second)
		record = func(ctx context.Context) error { return e.SetDeadline(ctx, at) }
	}
	h.faulty = true
	_ = h.journal.CompactDeadlines(ctx) // A failure must change no deadline.
	err := record(ctx)
	h.faulty = false
	if err != nil {
		return nil
	}
	for _, key := range keys {
		if was, ok := h.model[key]; !ok || !was.IsZero() {
			h.model[key] = at
		}
	}
	if len(keys) < 50 {
		return e.MarkPublished(ctx)
	}
	list := listOf(h.t, step, keys)
	list.App = ExpiringApp
	return e.MarkPublishedAs(ctx, list)
}

func TestDeadlinesMatchModel(t *testing.T) {
	sizetest.EachSeed(t, sizetest.Search(t, 0, 5), func(t *testing.T, seed uint64) {
		h := &deadlineHistory{t: t, rand: rand.New(rand.NewPCG(seed, 0)), now: epoch, model: map[pointers.Key]time.Time{}}
		store := failstore.NewFailstore(memory(), h.fault)
		h.journal, _ = openAt(t, store, h.now)
		expired := func(_ pointers.Key, at time.Time) bool { return !at.IsZero() && !at.After(h.now) }
		for step := range 200 {
			if err := h.change(t.Context(), step); err != nil {
				t.Fatal(err)
			}
			h.now = h.now.Add(time.Second)
			if h.rand.IntN(8) == 0 {
				var published int
				h.journal, published = openAt(t, store, h.now)
				maps.DeleteFunc(h.model, expired)
				if published != len(h.model) {
					t.Fatalf("step %d: %d objects after a restart, want %d", step, published, len(h.model))
				}
			}
			due := h.journal.Expired(h.now)
			for _, key := range expiringKeys(0, 300) {
				if got := slices.Contains(due, key.GUID); got != expired(key, h.model[key]) {
					t.Fatalf("step %d: %v has expired: %t; its deadline is %v at %v", step, key, got, h.model[key], h.now)
				}
			}
		}
	})
}

func TestDeadlineLogIsCompacted(t *testing.T) {
	for count, pages := range map[int]int{maxPageEntries: 1, maxPageEntries + 1: 2} {
		store := memory()
		j, _ := openAt(t, store, epoch)
		e := j.Lock(expiringKeys(0, count)...)
		for i := range time.Duration(3) {
			if err := errors.Join(e.SetDeadline(t.Context(), epoch.Add(i*time.Hour)), j.CompactDeadlines(t.Context())); err != nil {
				t.Fatal(err)
			}
		}
		if got := keysBelow(t, store, deadlinePages); len(got) != pages {
			t.Errorf("%d objects take the pages %v, want %d", count, got, pages)
		}
	}
}

// The log has six pages, and a copy takes two.
func TestFailingCompactionDoesNotGrowLog(t *testing.T) {
	for failing, want := range map[string]int{"put": 6, "batch-commit": 8} {
		disk, faulty := memory(), false
		pages := func() int { return len(keysBelow(t, disk, deadlinePages)) }
		j, _ := openAt(t, failstore.NewFailstore(disk, func(op string) error {
			if faulty && op == failing && pages() > 6 {
				return errors.New("disk failure")
			}
			return nil
		}), epoch)
		e := j.Lock(expiringKeys(0, maxPageEntries+1)...)
		for i := range time.Duration(3) {
			if err := e.SetDeadline(t.Context(), epoch.Add(i*time.Hour)); err != nil {
				t.Fatal(err)
			}
		}
		faulty = true
		for range 3 {
			if err := j.CompactDeadlines(t.Context()); err == nil || pages() != want {
				t.Errorf("%s fails: %d pages, want %d: %v", failing, pages(), want, err)
			}
		}
		faulty = false
		if err := j.CompactDeadlines(t.Context()); err != nil || pages() != 2 {
			t.Errorf("%s works again: %d pages, want 2: %v", failing, pages(), err)
		}
	}
}

func TestDamagedDeadlinesCanBeDiscarded(t *testing.T) {
	store, ctx := memory(), t.Context()
	j, _ := openAt(t, store, epoch)
	e := j.Lock(expiringKeys(0, 1)...)
	if err := errors.Join(e.SetDeadline(ctx, epoch), e.MarkPublished(ctx), j.store.Put(ctx, j.deadlines.pageKey(1), []byte("garbage"))); err != nil {
		t.Fatal(err)
	}
	if err := open(t, store).LoadDeadlines(ctx, newRecords(), epoch); err == nil || !strings.Contains(err.Error(), "without WithProvideTTL") {
		t.Errorf("got %v, want advice", err)
	}
	err := open(t, store).DiscardDeadlines(ctx)
	if _, published := openAt(t, store, epoch.Add(time.Hour)); err != nil || published != 1 {
		t.Errorf("%d objects are left: %v", published, err)
	}
}
