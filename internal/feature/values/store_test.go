package values_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ipfs/go-datastore"
	dsync "github.com/ipfs/go-datastore/sync"
	"github.com/tapestry-dolr/tapestry/internal/feature/values"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"pgregory.net/rapid"
)

// dated accepts values that begin with a digit, and prefers the higher digit.
type dated struct{}

func (dated) Validate(_ string, value []byte) error {
	if len(value) < 1 || value[0] < '0' || value[0] > '9' {
		return errors.New("no date")
	}
	return nil
}

func (dated) Select(_ string, some [][]byte) (best int, err error) {
	for i := range some {
		if some[i][0] > some[best][0] {
			best = i
		}
	}
	return best, nil
}

func open(t interface {
	Helper()
	Fatal(...any)
}, store datastore.Batching, l values.Limits) *values.Store {
	t.Helper()
	s, err := values.Open(context.Background(), store, "/here", dated{}, l)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// The store is compared with a model: a size-limited map that keeps the best value of each key
// until it expires. Reopening the store must not change its contents.
func TestStoreMatchesModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		limits := values.Limits{Values: 4, Bytes: 40}
		disk := dsync.MutexWrap(datastore.NewMapDatastore())
		s, now := open(t, disk, limits), time.Unix(1e9, 0)
		type held struct {
			value   string
			put     time.Time
			version uint64
		}
		model := map[string]held{}
		t.Repeat(map[string]func(*rapid.T){
			"put": func(t *rapid.T) {
				key, value := rapid.SampledFrom([]string{"a", "b", "c", "d", "e", "f"}).Draw(t, "key"), rapid.StringMatching(`[0-9x][a-z]{0,12}`).Draw(t, "value")
				put := now.Add(-time.Duration(rapid.IntRange(0, 60).Draw(t, "hours")) * time.Hour)
				size := len(key) + len(value)
				for k, v := range model {
					if k != key {
						size += len(k) + len(v.value)
					}
				}
				old, there := model[key]
				version := rapid.Uint64Range(0, 3).Draw(t, "version")
				full := size > limits.Bytes || (!there && len(model) == limits.Values)
				got, err := s.Put(context.Background(), key, values.Offer{Bytes: []byte(value), Put: put, Version: version}, now)
				switch {
				case value[0] == 'x' || now.Sub(put) >= values.TTL:
					if err == nil {
						t.Fatalf("%s=%s put at %v was accepted", key, value, put)
					}
					return
				case there && old.value == value && err == nil:
					version = max(version, old.version)
					if old.put.After(put) {
						put = old.put
					}
				case there && fmt.Sprint(value[:1], version, value) < fmt.Sprint(old.value[:1], old.version, old.value):
					if err != nil || string(got.Bytes) != old.value {
						t.Fatalf("%s=%s: %s, %v, want the old %s", key, value, got.Bytes, err, old.value)
					}
					return
				case full:
					if !errors.Is(err, values.ErrFull) {
						t.Fatalf("%s=%s into %d bytes: %v", key, value, size, err)
					}
					return
				case err != nil || string(got.Bytes) != value:
					t.Fatalf("%s=%s: %s, %v", key, value, got.Bytes, err)
				}
				model[key] = held{value, put, version}
			},
			"time": func(t *rapid.T) {
				now = now.Add(time.Duration(rapid.IntRange(1, 20).Draw(t, "hours")) * time.Hour)
				// The replication loop also reads every key, which evicts expired values.
				for key := range model {
					s.Value(key, now)
				}
			},
			"reopen": func(t *rapid.T) { s = open(t, disk, limits) },
			"": func(t *rapid.T) {
				size := 0
				for key, v := range model {
					if now.Sub(v.put) >= values.TTL {
						delete(model, key)
						continue
					}
					size += len(key) + len(v.value)
					if got, ok := s.Value(key, now); !ok || string(got.Bytes) != v.value || !got.Put.Equal(v.put) || got.Version != v.version {
						t.Fatalf("%s is %s of %v, want %s of %v", key, got.Bytes, got.Put, v.value, v.put)
					}
				}
				if values, bytes := s.Stats(); values != len(model) || bytes != size {
					t.Fatalf("%d values of %d bytes, want %d of %d", values, bytes, len(model), size)
				}
			},
		})
	})
}

// Putting the same value again within an hour keeps its Change number. A different value gets a new
// number.
func TestStoreChangeNumbers(t *testing.T) {
	s, now := open(t, nil, values.DefaultLimits), time.Unix(1e9, 0)
	var numbers []uint64
	for _, value := range []string{"1", "1", "2", "3"} {
		now = now.Add(time.Hour)
		v, err := s.Put(t.Context(), "key", values.Offer{Bytes: []byte(value), Put: now}, now)
		if err != nil {
			t.Fatal(err)
		}
		numbers = append(numbers, v.Change)
	}
	if n := numbers; n[0] != n[1] || n[1] == n[2] || n[2] == n[3] {
		t.Errorf("%v", numbers)
	}
}

// A value that is renewed every half hour must still get a new Change number periodically.
// Otherwise its replicas would expire.
func TestStoreRenewalGetsNewChangeNumber(t *testing.T) {
	s, now := open(t, nil, values.DefaultLimits), time.Unix(1e9, 0)
	numbers := make(map[uint64]bool)
	for range 10 {
		now = now.Add(30 * time.Minute)
		v, err := s.Put(t.Context(), "key", values.Offer{Bytes: []byte("1"), Put: now}, now)
		if err != nil {
			t.Fatal(err)
		}
		numbers[v.Change] = true
	}
	if len(numbers) != 4 {
		t.Errorf("%d Change numbers in five hours, want 4", len(numbers))
	}
}

// Open deletes corrupt records and keeps the others.
func TestStoreDropsCorruptRecords(t *testing.T) {
	disk, now := dsync.MutexWrap(datastore.NewMapDatastore()), time.Unix(1e9, 0)
	s := open(t, disk, values.DefaultLimits)
	if _, err := s.Put(t.Context(), "/x/\xff\x00", values.Offer{Bytes: []byte("1"), Put: now}, now); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"/here/not-base32", "/here/ME"} {
		if err := disk.Put(t.Context(), datastore.NewKey(name), []byte("short")); err != nil {
			t.Fatal(err)
		}
	}
	s = open(t, disk, values.DefaultLimits)
	if v, ok := s.Value("/x/\xff\x00", now); !ok || !bytes.Equal(v.Bytes, []byte("1")) || len(s.Keys()) != 1 {
		t.Errorf("%q, %v", v.Bytes, s.Keys())
	}
	if has, err := disk.Has(t.Context(), datastore.NewKey("/here/ME")); has || err != nil {
		t.Errorf("corrupt record was not deleted: %v", err)
	}
}

// broken is a datastore whose writes fail.
type broken struct{ datastore.Batching }

func (broken) Put(context.Context, datastore.Key, []byte) error { return errors.New("disk full") }

func (d broken) Batch(context.Context) (datastore.Batch, error) {
	return datastore.NewBasicBatch(d), nil
}

// A value that cannot be persisted is rejected, so that the caller does not assume it is durable.
func TestStoreRejectsValueOnWriteError(t *testing.T) {
	s, now := open(t, broken{datastore.NewMapDatastore()}, values.DefaultLimits), time.Unix(1e9, 0)
	if _, err := s.Put(t.Context(), "key", values.Offer{Bytes: []byte("1"), Put: now}, now); err == nil || !strings.Contains(fmt.Sprint(err), "disk full") {
		t.Errorf("error %v", err)
	}
	if _, ok := s.Value("key", now); ok {
		t.Error("value was stored despite the write error")
	}
}

// Each neighbor can use only half of the remaining capacity, so others can still add values.
func TestStoreLimitsEachNeighbor(t *testing.T) {
	s, now := open(t, nil, values.Limits{Values: 100, Bytes: 1 << 20}), time.Unix(1e9, 0)
	for i, want := range []int{50, 25, 13} {
		brought := 0
		for k := range 100 {
			if _, err := s.Put(t.Context(), fmt.Sprint(i, k), values.Offer{Bytes: []byte("1"), Put: now, By: idspace.ID{byte(i + 1)}}, now); err == nil {
				brought++
			} else if !errors.Is(err, values.ErrFull) {
				t.Fatal(err)
			}
		}
		if brought != want {
			t.Errorf("neighbor %d added %d values, want %d", i, brought, want)
		}
	}
	for k := range 12 { // The node's own values may use all remaining capacity.
		if _, err := s.Put(t.Context(), fmt.Sprint("own", k), values.Offer{Bytes: []byte("1"), Put: now}, now); err != nil {
			t.Error(err)
		}
	}
	later := now.Add(values.TTL)
	for _, key := range s.Keys() {
		s.Value(key, later)
	}
	if _, err := s.Put(t.Context(), "late", values.Offer{Bytes: []byte("1"), Put: later, By: idspace.ID{1}}, later); err != nil {
		t.Errorf("after all values expired: %v", err)
	}
}
