package values

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base32"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"
)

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

// versionName is the child of a value's datastore key that holds its digest and its version.
// Releases without versions delete that entry, because the name is not valid base32.
const versionName = "version"

func versionKey(k datastore.Key) datastore.Key { return k.ChildString(versionName) }

// load reads the persisted values.
func (s *Store) load(ctx context.Context) error {
	versions := make(map[datastore.Key][]byte)
	for e, err := range datastore.QueryIter(ctx, s.store, query.Query{}) {
		if err != nil {
			return err
		}
		k := datastore.NewKey(e.Key)
		if k.BaseNamespace() == versionName {
			versions[k.Parent()] = e.Value
			continue
		}
		key, o, err := read(e)
		if err != nil || s.checkCapacity(key, o) != nil {
			// Dropping the value is safe, because other nodes hold replicas.
			if err := s.erase(ctx, k); err != nil {
				return err
			}
			continue
		}
		s.insert(key, o)
	}
	for key, v := range s.byKey {
		// The digest differs after a crash within a batch that is not atomic.
		if b := versions[storeKey(key)]; len(b) == 16 && binary.BigEndian.Uint64(b) == digest(v.Bytes) {
			v.Version = binary.BigEndian.Uint64(b[8:])
		}
	}
	return nil
}

func (s *Store) persist(ctx context.Context, key string, o Offer) error {
	if s.store == nil {
		return nil
	}
	k := storeKey(key)
	if isMerged(key) {
		return putDurably(ctx, s.store, k, pack(o.Bytes, o.Put))
	}
	b, err := s.store.Batch(ctx)
	if err != nil {
		return err
	}
	if err := write(ctx, b, key, o); err != nil {
		return err
	}
	if err := b.Commit(ctx); err != nil {
		return err
	}
	return s.store.Sync(ctx, k)
}

// write adds the entries of a value to b.
func write(ctx context.Context, b datastore.Batch, key string, o Offer) error {
	k := storeKey(key)
	if err := b.Put(ctx, k, pack(o.Bytes, o.Put)); err != nil || isMerged(key) {
		return err
	}
	version := binary.BigEndian.AppendUint64(nil, digest(o.Bytes))
	return b.Put(ctx, versionKey(k), binary.BigEndian.AppendUint64(version, o.Version))
}

// adopt adds the live values that are persisted below prefix, in one commit. The Store must not be
// in use yet.
func (s *Store) adopt(ctx context.Context, store datastore.Batching, prefix string) (skipped error) {
	from, err := Open(ctx, store, prefix, s.validator, s.limits)
	if err != nil || len(from.byKey) == 0 {
		return err
	}
	b, err := s.store.Batch(ctx)
	if err != nil {
		return err
	}
	for key, v := range from.byKey { // unordered: values are independent
		if !s.isLive(key, *v, time.Now()) {
			continue
		}
		o := Offer{Bytes: v.Bytes, Put: v.Put, Version: v.Version}
		var err error
		if old, known := s.peek(key); known {
			o, err = s.combine(key, old, o)
			if bytes.Equal(o.Bytes, old.Bytes) && old.Put.After(o.Put) {
				o.Put = old.Put
			}
		}
		if err := cmp.Or(err, s.checkCapacity(key, o)); err != nil {
			skipped = err
			continue
		}
		if err := write(ctx, b, key, o); err != nil {
			return err
		}
		s.insert(key, o)
	}
	return errors.Join(b.Commit(ctx), s.store.Sync(ctx, datastore.NewKey("/")), skipped)
}

// erase deletes the value at k from the datastore.
func (s *Store) erase(ctx context.Context, k datastore.Key) error {
	if err := s.store.Delete(ctx, versionKey(k)); err != nil {
		return err
	}
	return s.store.Delete(ctx, k)
}

// putDurably writes and syncs a datastore entry.
func putDurably(ctx context.Context, store datastore.Datastore, k datastore.Key, value []byte) error {
	if err := store.Put(ctx, k, value); err != nil {
		return err
	}
	return store.Sync(ctx, k)
}
