package values

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/namespace"
	record "github.com/libp2p/go-libp2p-record"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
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

var errExpired = errors.New("value expired")

// A Store holds the best value for each key. It is safe for concurrent use.
type Store struct {
	validator record.Validator
	limits    Limits
	store     datastore.Batching // nil disables persistence

	seed     maphash.Seed
	keyLocks [64]job.Mutex // see keyLock

	mu         sync.Mutex
	reserved   usage // space for the values that are being persisted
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
	Bytes   []byte // must not be modified
	Put     time.Time
	Version uint64 // orders values of equal rank; 0 if unknown, and for merged values
	Change  uint64 // sequence number, unique within the Store

	changed time.Time // value of Put when Change was assigned
	by      idspace.ID
}

// An Offer is a candidate value for Store.Put.
type Offer struct {
	Bytes   []byte
	Put     time.Time
	Version uint64
	By      idspace.ID // the neighbor that delivered the value, or zero for this node
	// Limited means that the offer is a new write to a merged value, which the size limit may refuse.
	Limited bool
}

// Open returns a Store with the values persisted below prefix. If store is nil, nothing is
// persisted.
func Open(ctx context.Context, store datastore.Batching, prefix string, v record.Validator, l Limits) (*Store, error) {
	s := &Store{validator: v, limits: l, byKey: make(map[string]*Value), byNeighbor: make(map[idspace.ID]usage), seed: maphash.MakeSeed()}
	for i := range s.keyLocks {
		s.keyLocks[i] = job.NewMutex()
	}
	if store == nil {
		return s, nil
	}
	s.store = namespace.Wrap(store, datastore.NewKey(prefix))
	if err := s.load(ctx); err != nil {
		return nil, err
	}
	return s, nil
}

// Put stores o if it is better than the current value of key, or merges the two for a merged value.
// It returns the value that is stored afterwards. It fails if o is invalid or expired, exceeds the
// limits, or cannot be persisted.
func (s *Store) Put(ctx context.Context, key string, o Offer, now time.Time) (best Value, err error) {
	if err := s.validator.Validate(key, o.Bytes); err != nil {
		return best, err
	}
	if now.Sub(o.Put) >= TTL {
		return best, fmt.Errorf("%w: put %v ago", errExpired, now.Sub(o.Put))
	}
	lock := s.keyLock(key)
	if err := lock.LockContext(ctx); err != nil {
		return best, err
	}
	defer lock.Unlock()
	old, known := s.live(ctx, key, now)
	if o, err = s.combine(key, old, o); err != nil {
		return best, err
	}
	if known && bytes.Equal(old.Bytes, o.Bytes) && o.Put.Sub(old.Put) < ageResolution {
		if o.Version == old.Version {
			return old, nil
		}
		o.Put = old.Put
	}
	reserved, err := s.reserve(key, o)
	if err != nil {
		return best, err
	}
	err = s.persist(ctx, key, o)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reserved = s.reserved.minus(reserved)
	if err != nil {
		return best, err
	}
	return *s.insert(key, o), nil
}

// ageResolution is the error in the age of a value that has been sent between nodes. An identical
// value that appears younger by less than this is a copy, not a new put.
const ageResolution = 5 * time.Second

// keyLock returns the lock that serializes the changes of key. Unlike s.mu, it is held while an
// application's merge function runs and while the datastore writes.
func (s *Store) keyLock(key string) job.Mutex {
	return s.keyLocks[maphash.String(s.seed, key)%uint64(len(s.keyLocks))]
}

// combine returns what to store when o is offered in place of old, which may be empty.
func (s *Store) combine(key string, old Value, o Offer) (Offer, error) {
	m, merged := s.merges(key)
	if !merged {
		if len(o.Bytes) > wire.MaxValue {
			return o, fmt.Errorf("value of %d bytes, at most %d allowed", len(o.Bytes), wire.MaxValue)
		}
		if bytes.Equal(old.Bytes, o.Bytes) {
			o.Version = max(o.Version, old.Version)
		} else if len(old.Bytes) > 0 && !s.better(key, Value{Bytes: o.Bytes, Version: o.Version}, old) {
			return Offer{Bytes: old.Bytes, Put: old.Put, Version: old.Version}, nil
		}
		return o, nil
	}
	both, err := m.mergeValues(old, Value{Bytes: o.Bytes, Put: o.Put})
	if err == nil && o.Limited {
		err = m.checkStored(old.Bytes, both.Bytes)
	}
	o.Bytes, o.Put = both.Bytes, both.Put
	o.Version = 0
	return o, err
}

// Includes reports whether storing part would add nothing to value.
func (s *Store) Includes(key string, value, part Value) bool {
	if s.validator.Validate(key, value.Bytes) != nil {
		return false
	}
	both, err := s.combine(key, Value{Bytes: value.Bytes, Version: value.Version}, Offer{Bytes: part.Bytes, Version: part.Version})
	return err == nil && bytes.Equal(both.Bytes, value.Bytes) && both.Version == value.Version
}

// reserve sets space aside for o while it is being persisted.
func (s *Store) reserve(key string, o Offer) (usage, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.checkCapacity(key, o); err != nil {
		return usage{}, err
	}
	more := sizeOf(key, o.Bytes)
	if old := s.byKey[key]; old != nil {
		more = usage{0, max(0, len(o.Bytes)-len(old.Bytes))}
	}
	s.reserved = s.reserved.plus(more)
	return more, nil
}

// merges returns the Merges validator if key belongs to a merged value.
func (s *Store) merges(key string) (m Merges, ok bool) {
	if all, named := s.validator.(record.NamespacedValidator); named && isMerged(key) {
		m, ok = all[MergeSpace].(Merges)
	}
	return m, ok
}

func sizeOf(key string, value []byte) usage { return usage{1, len(key) + len(value)} }

// checkCapacity returns ErrFull if o does not fit, counting the value that it replaces as free
// space.
func (s *Store) checkCapacity(key string, o Offer) error {
	size, free := sizeOf(key, o.Bytes), usage{s.limits.Values, s.limits.Bytes}.minus(s.all).minus(s.reserved)
	old := s.byKey[key]
	if old != nil {
		free = free.plus(sizeOf(key, old.Bytes))
	}
	// Updates are exempt from the quota unless they make a value exceptionally large.
	charged := !o.By.IsZero() && (old == nil || len(o.Bytes) > max(len(old.Bytes), wire.MaxValue))
	if used := s.byNeighbor[o.By]; charged && !used.plus(size).within(free) {
		return fmt.Errorf("%w for this neighbor, which sent %d of %d values", ErrFull, used.values, s.all.values)
	}
	if !size.within(free) {
		return fmt.Errorf("%w: %d values, %d bytes", ErrFull, s.all.values, s.all.bytes)
	}
	return nil
}

// renewalThreshold is how long after its last change a value with the same bytes and version must
// be put again to get a new Change number. The new number triggers replication, which extends the
// TTL of the replicas.
const renewalThreshold = time.Hour

// insert replaces the in-memory value of key with o.
func (s *Store) insert(key string, o Offer) *Value {
	if old := s.byKey[key]; old != nil {
		if bytes.Equal(old.Bytes, o.Bytes) {
			if o.Version > old.Version || o.Put.Sub(old.changed) > renewalThreshold {
				s.change++
				old.Change, old.changed = s.change, o.Put
			}
			old.Put = o.Put
			old.Version = o.Version
			return old
		}
		s.remove(key, old)
	}
	s.change++
	v := &Value{Bytes: bytes.Clone(o.Bytes), Put: o.Put, Version: o.Version, Change: s.change, changed: o.Put, by: o.By}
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

// peek returns the value of key without checking whether it is still valid.
func (s *Store) peek(key string) (v Value, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if v := s.byKey[key]; v != nil {
		return *v, true
	}
	return v, false
}

func (s *Store) isLive(key string, v Value, now time.Time) bool {
	return now.Sub(v.Put) < TTL && s.validator.Validate(key, v.Bytes) == nil
}

// live returns the value of key. It deletes a value that has expired or become invalid. The caller
// must have locked the key.
func (s *Store) live(ctx context.Context, key string, now time.Time) (v Value, ok bool) {
	if v, ok = s.peek(key); !ok || s.isLive(key, v, now) {
		return v, ok
	}
	s.mu.Lock()
	s.remove(key, &v)
	s.mu.Unlock()
	if s.store != nil {
		// If the deletion fails, the value is found to be expired again after a restart.
		_ = s.erase(ctx, storeKey(key))
	}
	return Value{}, false
}

// Value returns the current value of key.
func (s *Store) Value(key string, now time.Time) (v Value, ok bool) {
	if v, ok = s.peek(key); !ok || s.isLive(key, v, now) {
		return v, ok
	}
	// Deleting the value can wait for a later call if the disk is stalled.
	ctx, cancel := context.WithTimeout(context.Background(), overlay.StoreGrace)
	defer cancel()
	lock := s.keyLock(key)
	if err := lock.LockContext(ctx); err != nil {
		return Value{}, false
	}
	defer lock.Unlock()
	return s.live(ctx, key, now)
}

// Expire deletes the values that have expired or become invalid.
func (s *Store) Expire(now time.Time) {
	for _, key := range s.Keys() {
		s.Value(key, now)
	}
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
