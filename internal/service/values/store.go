// Package values stores values for other nodes. Each value can be checked against its key: IPNS
// records and public keys (docs/protocol/extensions.md §7.7).
//
// Invariants: every value was valid when it arrived, and is the best one that has arrived for its
// key. All values together stay within Limits. A neighbor may only add values while all of its
// values together take no more room than is still free. With a datastore, the values survive a
// restart.
//
// Layer 7: imports only idspace; the root package imports it.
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

// Life is how long a value is kept after it was last put.
const Life = 48 * time.Hour

// Limits bound a store.
type Limits struct {
	Values int // number of values
	Bytes  int // size of the values with their keys
}

// DefaultLimits are enough for a few names of each of thousands of nodes.
var DefaultLimits = Limits{Values: 20_000, Bytes: 32 << 20}

// ErrFull says that there is no room for a value.
var ErrFull = errors.New("no room for more values")

// Store holds values. Its methods may be called from several goroutines.
type Store struct {
	validator record.Validator
	limits    Limits
	store     datastore.Batching // nil: nothing is written to disk

	mu      sync.Mutex
	byKey   map[string]*Value
	all     load
	brought map[idspace.ID]load // what each neighbor has added since this process began
	change  uint64
}

// load is the number and the size of some values.
type load struct{ values, bytes int }

func (l load) plus(o load) load  { return load{l.values + o.values, l.bytes + o.bytes} }
func (l load) minus(o load) load { return load{l.values - o.values, l.bytes - o.bytes} }

// within reports whether l is at most o.
func (l load) within(o load) bool { return l.values <= o.values && l.bytes <= o.bytes }

// Value is the value of a key.
type Value struct {
	Bytes  []byte // must not be changed
	Put    time.Time
	Change uint64 // a number that no other value of the store has

	changed time.Time // Put when Change was given
	by      idspace.ID
}

// Offer is a value to store.
type Offer struct {
	Bytes []byte
	Put   time.Time
	By    idspace.ID // the neighbor that sent it; zero: this node itself
}

// Open returns a store with the values that were written below prefix before a restart. store may
// be nil.
func Open(ctx context.Context, store datastore.Batching, prefix string, v record.Validator, l Limits) (*Store, error) {
	s := &Store{validator: v, limits: l, byKey: make(map[string]*Value), brought: make(map[idspace.ID]load)}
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
		if err != nil || s.room(key, o) != nil { // such a value belongs to others, and other nodes have it as well
			if err := s.store.Delete(ctx, datastore.NewKey(r.Key)); err != nil {
				return nil, err
			}
			continue
		}
		s.keep(key, o)
	}
	return s, nil
}

var encoding = base32.StdEncoding.WithPadding(base32.NoPadding)

func at(key string) datastore.Key { return datastore.NewKey(encoding.EncodeToString([]byte(key))) }

// pack encodes a value for the datastore: the time when it was put, in Unix seconds, and then its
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

// Put stores a value, if it is better than the one that key has now. It returns the better one. It
// returns an error if the value is invalid or too old, if there is no room for it, or if it cannot
// be written to disk.
func (s *Store) Put(ctx context.Context, key string, o Offer, now time.Time) (best Value, err error) {
	if err := s.validator.Validate(key, o.Bytes); err != nil {
		return best, err
	}
	if now.Sub(o.Put) >= Life {
		return best, fmt.Errorf("value: it was put %v ago", now.Sub(o.Put))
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
	if err := s.room(key, o); err != nil {
		return best, err
	}
	if s.store != nil {
		if err := s.store.Put(ctx, at(key), pack(o.Bytes, o.Put)); err != nil {
			return best, err
		}
	}
	return *s.keep(key, o), nil
}

// merges returns how the values of a key are merged, if they are.
func (s *Store) merges(key string) (m Merges, ok bool) {
	if all, named := s.validator.(record.NamespacedValidator); named && IsMerged(key) {
		m, ok = all[MergeSpace].(Merges)
	}
	return m, ok
}

// mergeWithOld returns an offer with what is stored already. The store is not locked meanwhile,
// because the application merges.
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

// Better reports whether value is valid for key, and better than another value. than may be empty.
func (s *Store) Better(key string, value, than []byte) bool {
	return s.validator.Validate(key, value) == nil && (len(than) == 0 || s.better(key, value, than))
}

func (s *Store) better(key string, value, than []byte) bool {
	i, err := s.validator.Select(key, [][]byte{than, value})
	return err == nil && i == 1
}

func sizeOf(key string, value []byte) load { return load{1, len(key) + len(value)} }

// room returns an error if there is no room for an offer. The offer may replace the value that key
// has now.
func (s *Store) room(key string, o Offer) error {
	size, free := sizeOf(key, o.Bytes), load{s.limits.Values, s.limits.Bytes}.minus(s.all)
	if old := s.byKey[key]; old != nil {
		free = free.plus(sizeOf(key, old.Bytes))
	} else if brought := s.brought[o.By]; !o.By.IsZero() && !brought.plus(size).within(free) {
		return fmt.Errorf("%w from one neighbor, which has sent %d of %d", ErrFull, brought.values, s.all.values)
	}
	if !size.within(free) {
		return fmt.Errorf("%w: there are %d, with %d bytes", ErrFull, s.all.values, s.all.bytes)
	}
	return nil
}

// renewedAfter is how much later than at its last change the same value must be put to count as
// changed, so that others who keep it hear that it lives longer.
const renewedAfter = time.Hour

// keep stores a value in place of the one that key has now.
func (s *Store) keep(key string, o Offer) *Value {
	if old := s.byKey[key]; old != nil {
		if bytes.Equal(old.Bytes, o.Bytes) {
			if o.Put.Sub(old.changed) > renewedAfter {
				s.change++
				old.Change, old.changed = s.change, o.Put
			}
			old.Put = o.Put
			return old
		}
		s.forget(key, old)
	}
	s.change++
	v := &Value{Bytes: bytes.Clone(o.Bytes), Put: o.Put, Change: s.change, changed: o.Put, by: o.By}
	s.byKey[key] = v
	size := sizeOf(key, v.Bytes)
	s.all, s.brought[v.by] = s.all.plus(size), s.brought[v.by].plus(size)
	return v
}

func (s *Store) forget(key string, v *Value) {
	delete(s.byKey, key)
	size := sizeOf(key, v.Bytes)
	if s.all, s.brought[v.by] = s.all.minus(size), s.brought[v.by].minus(size); s.brought[v.by].values == 0 {
		delete(s.brought, v.by)
	}
}

// live returns the value of key if it is still valid, or else nil. It removes a value that is not
// valid any more.
func (s *Store) live(key string, now time.Time) *Value {
	v := s.byKey[key]
	if v == nil || now.Sub(v.Put) < Life && s.validator.Validate(key, v.Bytes) == nil {
		return v
	}
	s.forget(key, v)
	if s.store != nil {
		// If this fails, the value is found to be expired when it is read again.
		_ = s.store.Delete(context.Background(), at(key))
	}
	return nil
}

// Value returns the value of key.
func (s *Store) Value(key string, now time.Time) (v Value, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if v := s.live(key, now); v != nil {
		return *v, true
	}
	return v, false
}

// Keys lists all keys that have a value, in order.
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
