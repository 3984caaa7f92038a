package journal

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"
	"pgregory.net/rapid"

	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/catalog"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

func listOf(t testing.TB, id int, keys []pointers.Key) catalog.List {
	var guids []idspace.ID
	for _, k := range keys {
		guids = append(guids, k.GUID)
	}
	objects, err := batch.BuildWhole(idspace.Hex, guids)
	if err != nil {
		t.Fatal(err)
	}
	return catalog.List{ID: catalog.ID(id), App: keys[0].App, Objects: objects}
}

func keysBelow(t testing.TB, s datastore.Datastore, part string) (keys []datastore.Key) {
	for entry, err := range datastore.QueryIter(context.Background(), s, query.Query{}) {
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(entry.Key, part) {
			keys = append(keys, datastore.NewKey(entry.Key))
		}
	}
	return keys
}

// A cachingStore makes writes visible at once, but durable only with a Sync, which may fail too.
type cachingStore struct {
	crashingStore
	durable datastore.Datastore
}

func (s *cachingStore) Sync(ctx context.Context, prefix datastore.Key) error {
	if err := s.die(); err != nil {
		return err
	}
	s.durable = s.flushed(ctx, func(k datastore.Key) bool { return k == prefix || prefix.IsAncestorOf(k) })
	return nil
}

// flushed returns the durable contents, with the selected keys brought up to date.
func (s *cachingStore) flushed(ctx context.Context, selected func(datastore.Key) bool) datastore.Batching {
	to := memory()
	for i, from := range []datastore.Datastore{s.durable, s} {
		for e := range datastore.QueryIter(ctx, from, query.Query{}) {
			if k := datastore.RawKey(e.Key); selected(k) == (i == 1) {
				_ = to.Put(ctx, k, e.Value) // never fails
			}
		}
	}
	return to
}

// Writes and syncs may fail at any point, with or without a restart. After a power failure, an
// object has a state that was requested since its last acknowledged change. Nothing is left over.
func TestSegmentsSurviveFailures(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		ctx, s := context.Background(), &cachingStore{crashingStore{memory(), -1}, memory()}
		j, possible := open(t, s), map[pointers.Key]map[State]bool{}
		var all []pointers.Key
		for i := range 6 {
			all, possible[key(i)] = append(all, key(i)), map[State]bool{None: true}
		}
		for step := range rapid.IntRange(1, 12).Draw(rt, "steps") {
			keys := rapid.SliceOfNDistinct(rapid.SampledFrom(all), 2, 6, rapid.ID).Draw(rt, "keys")
			s.left = rapid.IntRange(-12, 12).Draw(rt, "writes before the failure")
			entries := j.Lock(keys...)
			next, err := func(State) State { return Published }, error(nil)
			switch rapid.IntRange(0, 4).Draw(rt, "verb") {
			case 0:
				err = entries.MarkPublishedAs(ctx, listOf(t, step, keys))
			case 1:
				err = entries.MarkPublished(ctx)
			case 2:
				next, err = func(s State) State { return s }, entries.Regroup(ctx, listOf(t, step, keys))
			case 3:
				next = func(s State) State { return map[State]State{Published: Withdrawn, Withdrawn: Withdrawn}[s] }
				err = entries.MarkWithdrawn(ctx)
			case 4:
				next, err = func(State) State { return None }, entries.Remove(ctx)
			}
			entries.Unlock()
			for _, k := range keys {
				after := map[State]bool{}
				for state := range possible[k] {
					after[next(state)] = true
					if err != nil {
						after[state] = true
					}
					if err != nil && state != Published && next(state) == Published {
						after[None] = true // rolled back
					}
				}
				possible[k] = after
			}
			s.left = -1
			for _, survivors := range []uint64{0, rapid.Uint64().Draw(rt, "unsynced writes that survive"), math.MaxUint64} {
				got := load(t, s.flushed(ctx, func(k datastore.Key) bool { return survivors>>(hash(k, None)%64)&1 == 1 }))
				for _, k := range all {
					if !possible[k][got[k]] {
						rt.Fatalf("%v is %q, want one of %v", k, got[k], possible[k])
					}
				}
			}
			if rapid.Bool().Draw(rt, "restart") {
				j = open(t, s)
			}
		}
		entries := j.Lock(all...)
		if err := entries.Remove(ctx); err != nil {
			rt.Fatal(err)
		}
		if left := load(t, s); len(left)+len(keysBelow(t, s, lists))+len(keysBelow(t, s, descriptors)) > 0 {
			rt.Fatalf("left over: %v, %v", left, keysBelow(t, s, "/"))
		}
	})
}

func snapshotOf(t testing.TB, s datastore.Datastore) datastore.Batching {
	to := memory()
	for _, k := range keysBelow(t, s, "/") {
		value, err := s.Get(context.Background(), k)
		if err = errors.Join(err, to.Put(context.Background(), k, value)); err != nil {
			t.Fatal(err)
		}
	}
	return to
}

// Regrouping migrates records to a segment. Only then does the journal need the second format.
func TestRegroupMigratesRecords(t *testing.T) {
	ctx, s := context.Background(), memory()
	j, keys := open(t, s), []pointers.Key{key(0), key(1), key(2), key(3)}
	for _, k := range keys[:3] {
		do(t, j, k, (*Entries).MarkPublished)
	}
	do(t, j, keys[2], (*Entries).MarkWithdrawn)
	want := load(t, s)
	if format, _ := j.store.Get(ctx, versionKey); string(format) != "1" {
		t.Errorf("format %q without segments", format)
	}
	if err := j.Lock(keys...).Regroup(ctx, listOf(t, 1, keys)); err != nil {
		t.Fatal(err)
	}
	format, _ := j.store.Get(ctx, versionKey)
	if got := load(t, s); !maps.Equal(got, want) || string(format) != "2" || len(keysBelow(t, s, objects)) != 1 {
		t.Errorf("format %q with %v, want %v and one record", format, got, want)
	}
}

func TestDamagedSegmentIsReported(t *testing.T) {
	ctx, intact, keys := context.Background(), memory(), []pointers.Key{key(0), key(1)}
	if err := open(t, intact).Lock(keys...).MarkPublishedAs(ctx, listOf(t, 1, keys)); err != nil {
		t.Fatal(err)
	}
	for _, part := range []string{lists, descriptors} {
		for _, lost := range []bool{true, false} {
			s := snapshotOf(t, intact)
			at := keysBelow(t, s, part)[0]
			value, _ := s.Get(ctx, at)
			_ = s.Put(ctx, at, append([]byte{value[0] ^ 1}, value[1:]...))
			if lost {
				_ = s.Delete(ctx, at)
			}
			if _, _, err := Open(ctx, s, "main", self); err == nil || !strings.Contains(err.Error(), "damaged") {
				t.Errorf("%s, lost %v: %v", part, lost, err)
			}
		}
	}
}

func TestRootsAreCached(t *testing.T) {
	ctx := t.Context()
	s := memory()
	keys := []pointers.Key{key(0), key(1)}
	list := listOf(t, 1, keys)
	list.Roots = make([]byte, 4*idspace.Size) // No computation has this result.
	if err := open(t, s).Lock(keys...).MarkPublishedAs(ctx, list); err != nil {
		t.Fatal(err)
	}
	at := keysBelow(t, s, rootHashes)[0]
	check := func(when string, want []byte) {
		t.Helper()
		j, records, err := Open(ctx, s, "main", self)
		if err == nil {
			err = j.LoadRoots(ctx, records, len(want)/idspace.Size)
		}
		cached, _ := s.Get(ctx, at)
		if err != nil || !slices.Equal(records.Segments[0].Roots, want) || !strings.HasPrefix(string(cached), string(want)) {
			t.Fatalf("%s: %x is cached, want %x: %v", when, cached, want, err)
		}
	}
	check("intact", list.Roots)
	two, _ := batch.Roots(idspace.Hex, list.Objects, 2)
	check("for another number of roots", two)
	_ = s.Put(ctx, at, make([]byte, len(two)+4))
	check("damaged", two)
	_ = s.Delete(ctx, at)
	check("missing", two)
	if err := open(t, s).Lock(keys...).Remove(ctx); err != nil || len(keysBelow(t, s, rootHashes)) > 0 {
		t.Errorf("the cache outlives its segment: %v", err)
	}
}
