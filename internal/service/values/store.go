package values

import (
	"bytes"
	"context"
	"encoding/base32"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/namespace"
	"github.com/ipfs/go-datastore/query"
	record "github.com/libp2p/go-libp2p-record"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// TTL is how long a value is kept after it was last put.
const TTL = 48 * time.Hour

// Limits bound the size of a Store.
type Limits struct {
	Values int // number of values
	Bytes  int // total bytes of keys and values
}

// DefaultLimits allow a few IPNS names for each of several thousand nodes.
var DefaultLimits = Limits{Values: 20_000, Bytes: 32 << 20}

// ErrFull reports that storing a value would exceed the limits.
var ErrFull = errors.New("value store is full")

// A Store holds the best value for each key. It is safe for concurrent use.
type Store struct {
	validator record.Validator
	limits    Limits
	store     datastore.Batching // nil disables persistence

	mu         sync.Mutex
	byKey      map[string]*Value
	all        usage
	byNeighbor map[idspace.ID]usage // usage by the values that each neighbor has added since startup
	change     uint64
}

// usage is a number of values and their total size.
type usage struct{ values, bytes int }

func (l usage) plus(o usage) usage  { return usage{l.values + o.values, l.bytes + o.bytes} }
func (l usage) minus(o usage) usage { return usage{l.values - o.values, l.bytes - o.bytes} }

// within reports whether l does not exceed o in either dimension.
func (l usage) within(o usage) bool { return l.values <= o.values && l.bytes <= o.bytes }

// A Value is a stored value with its metadata.
type Value struct {
	Bytes  []byte // must not be modified
	Put    time.Time
	Change uint64 // version number, unique within the Store

	changed time.Time // value of Put when Change was assigned
	by      idspace.ID
}

// An Offer is a candidate value for Store.Put.
type Offer struct {
	Bytes []byte
	Put   time.Time
	By    idspace.ID // the neighbor that delivered the value, or zero for this node
}

// Open returns a Store with the values persisted below prefix. If store is nil, nothing is
// persisted.
func Open(ctx context.Context, store datastore.Batching, prefix string, v record.Validator, l Limits) (*Store, error) {
	s := &Store{validator: v, limits: l, byKey: make(map[string]*Value), byNeighbor: make(map[idspace.ID]usage)}
	if store == nil {
		return s, nil
	}
	s.store = namespace.Wrap(store, datastore.NewKey(prefix))
	found, err := s.store.Query(ctx, query.Query{})
	if err != nil {
		return nil, err
	}
	defer found.Close()
	for r := range found.Next() {
		if r.Error != nil {
			return nil, r.Error
		}
		key, o, err := read(r.Entry)
		if err != nil || s.checkCapacity(key, o) != nil {
			// Dropping the value is safe, because other nodes hold replicas.
			if err := s.store.Delete(ctx, datastore.NewKey(r.Key)); err != nil {
				return nil, err
			}
			continue
		}
		s.insert(key, o)
	}
	return s, nil
}

var encoding = base32.StdEncoding.WithPadding(base32.NoPadding)

func storeKey(key string) datastore.Key {
	return datastore.NewKey(encoding.EncodeToString([]byte(key)))
}

// pack encodes a value for the datastore: the time of the put in Unix seconds, followed by the
// bytes.
func pack(value []byte, put time.Time) []byte {
	return append(binary.BigEndian.AppendUint64(nil, uint64(put.Unix())), value...)
}

func read(e query.Entry) (key string, o Offer, err error) {
	name, err := encoding.DecodeString(datastore.NewKey(e.Key).BaseNamespace())
	if err != nil {
		return "", o, err
	}
	if len(e.Value) < 8 {
		return "", o, fmt.Errorf("%d bytes", len(e.Value))
	}
	return string(name), Offer{Bytes: e.Value[8:], Put: time.Unix(int64(binary.BigEndian.Uint64(e.Value)), 0)}, nil
}

// Put stores o if it is better than the current value of key, or merges the two for a merged value.
// It returns the value that is stored afterwards. It fails if o is invalid or expired, exceeds the
// limits, or cannot be persisted.
func (s *Store) Put(ctx context.Context, key string, o Offer, now time.Time) (best Value, err error) {
	if err := s.validator.Validate(key, o.Bytes); err != nil {
		return best, err
	}
	if now.Sub(o.Put) >= TTL {
		return best, fmt.Errorf("value expired: put %v ago", now.Sub(o.Put))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if m, ok := s.merges(key); ok {
		if o, err = s.mergeWithOld(m, key, o, now); err != nil {
			return best, err
		}
	}
	if old := s.live(key, now); old != nil {
		same := bytes.Equal(old.Bytes, o.Bytes)
		if _, merged := s.merges(key); same && !o.Put.After(old.Put) || !same && !merged && !s.better(key, o.Bytes, old.Bytes) {
			return *old, nil
		}
	}
	if err := s.checkCapacity(key, o); err != nil {
		return best, err
	}
	if s.store != nil {
		if err := s.store.Put(ctx, storeKey(key), pack(o.Bytes, o.Put)); err != nil {
			return best, err
		}
	}
	return *s.insert(key, o), nil
}

// merges returns the Merges validator if key belongs to a merged value.
func (s *Store) merges(key string) (m Merges, ok bool) {
	if all, named := s.validator.(record.NamespacedValidator); named && IsMerged(key) {
		m, ok = all[MergeSpace].(Merges)
	}
	return m, ok
}

// mergeWithOld returns o merged with the stored value. It releases s.mu while the application's
// merge function runs, and retries if the stored value changed meanwhile.
func (s *Store) mergeWithOld(m Merges, key string, o Offer, now time.Time) (Offer, error) {
	for {
		var change uint64
		var before []byte
		if old := s.live(key, now); old != nil {
			change, before = old.Change, old.Bytes
		}
		s.mu.Unlock()
		merged, err := m.Merge(before, o.Bytes)
		s.mu.Lock()
		if err != nil {
			return o, err
		}
		switch old := s.live(key, now); {
		case old == nil && change == 0:
			return o, nil
		case old != nil && old.Change == change:
			if old.Put.After(o.Put) {
				o.Put = old.Put
			}
			o.Bytes = merged
			return o, nil
		}
	}
}

// Better reports whether value is valid for key and better than the value than, which may be empty.
func (s *Store) Better(key string, value, than []byte) bool {
	return s.validator.Validate(key, value) == nil && (len(than) == 0 || s.better(key, value, than))
}

func (s *Store) better(key string, value, than []byte) bool {
	i, err := s.validator.Select(key, [][]byte{than, value})
	return err == nil && i == 1
}

func sizeOf(key string, value []byte) usage { return usage{1, len(key) + len(value)} }

// checkCapacity returns ErrFull if o does not fit, counting the value that it replaces as free
// space.
func (s *Store) checkCapacity(key string, o Offer) error {
	size, free := sizeOf(key, o.Bytes), usage{s.limits.Values, s.limits.Bytes}.minus(s.all)
	if old := s.byKey[key]; old != nil {
		free = free.plus(sizeOf(key, old.Bytes))
	} else if used := s.byNeighbor[o.By]; !o.By.IsZero() && !used.plus(size).within(free) {
		return fmt.Errorf("%w for this neighbor, which sent %d of %d values", ErrFull, used.values, s.all.values)
	}
	if !size.within(free) {
		return fmt.Errorf("%w: %d values, %d bytes", ErrFull, s.all.values, s.all.bytes)
	}
	return nil
}

// renewalThreshold is how long after its last change an identical value must be put again to get a
// new Change number. The new number triggers replication, which extends the TTL of the replicas.
const renewalThreshold = time.Hour

// insert replaces the in-memory value of key with o.
func (s *Store) insert(key string, o Offer) *Value {
	if old := s.byKey[key]; old != nil {
		if bytes.Equal(old.Bytes, o.Bytes) {
			if o.Put.Sub(old.changed) > renewalThreshold {
				s.change++
				old.Change, old.changed = s.change, o.Put
			}
			old.Put = o.Put
			return old
		}
		s.remove(key, old)
	}
	s.change++
	v := &Value{Bytes: bytes.Clone(o.Bytes), Put: o.Put, Change: s.change, changed: o.Put, by: o.By}
	s.byKey[key] = v
	size := sizeOf(key, v.Bytes)
	s.all, s.byNeighbor[v.by] = s.all.plus(size), s.byNeighbor[v.by].plus(size)
	return v
}

func (s *Store) remove(key string, v *Value) {
	delete(s.byKey, key)
	size := sizeOf(key, v.Bytes)
	s.all, s.byNeighbor[v.by] = s.all.minus(size), s.byNeighbor[v.by].minus(size)
	if s.byNeighbor[v.by].values == 0 {
		delete(s.byNeighbor, v.by)
	}
}

// live returns the value of key, or nil if there is none. It deletes a value that has expired or
// become invalid.
func (s *Store) live(key string, now time.Time) *Value {
	v := s.byKey[key]
	if v == nil || now.Sub(v.Put) < TTL && s.validator.Validate(key, v.Bytes) == nil {
		return v
	}
	s.remove(key, v)
	if s.store != nil {
		// If the deletion fails, the value is found to be expired again after a restart.
		_ = s.store.Delete(context.Background(), storeKey(key))
	}
	return nil
}

// Value returns the current value of key.
func (s *Store) Value(key string, now time.Time) (v Value, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if v := s.live(key, now); v != nil {
		return *v, true
	}
	return v, false
}

// Keys returns the keys of all values, sorted.
func (s *Store) Keys() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(maps.Keys(s.byKey))
}

// Stats returns the number of values and their size in bytes.
func (s *Store) Stats() (values, bytes int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.all.values, s.all.bytes
}
