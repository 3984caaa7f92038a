package journal

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// removals is the prefix of the removals in progress.
const removals = "/removals/"

// A Removal records the withdrawal of many objects in one value, instead of a record for each. If
// it has not ended when the node stops, Open records its objects as Withdrawn.
type Removal struct {
	journal *Journal
	at      datastore.Key
}

// NewRemoval returns a Removal that has not begun.
func (j *Journal) NewRemoval() Removal {
	return Removal{j, datastore.RawKey(fmt.Sprintf("%s%016x", removals, rand.Uint64()))}
}

// Begin persists the removal, and then deletes the records of e. They must be of one application,
// and there must be at least one.
func (r Removal) Begin(ctx context.Context, e *Entries) error {
	if err := r.journal.put(ctx, r.at, encodeRemoval(r.at, e.keys)); err != nil {
		return fmt.Errorf("writing %s: %w", r.journal.prefix.Child(r.at), err)
	}
	return e.Remove(ctx)
}

// End records the unacknowledged objects as Withdrawn, unless they have been published again, and
// deletes the removal. It returns those that it has recorded. The caller must not hold their locks.
func (r Removal) End(ctx context.Context, unacknowledged []pointers.Key) (withdrawn []pointers.Key, err error) {
	e := r.journal.Lock(unacknowledged...)
	defer e.Unlock()
	withdrawn, err = e.change(ctx, Withdrawn, func(was State) bool { return was == None })
	if err != nil {
		return nil, err
	}
	return withdrawn, r.journal.store.Delete(ctx, r.at) // No sync: a second withdrawal is harmless.
}

// recoverRemovals ends the removals interrupted by a crash, and adds their objects to records.
func (j *Journal) recoverRemovals(ctx context.Context, records *Records) error {
	interrupted := make(map[Removal][]pointers.Key)
	for entry, err := range datastore.QueryIter(ctx, j.store, query.Query{Prefix: removals}) {
		if err != nil {
			return fmt.Errorf("reading %s: %w", j.prefix, err)
		}
		at := datastore.NewKey(entry.Key)
		keys, err := decodeRemoval(at, entry.Value)
		if err != nil {
			return j.damaged(at, err)
		}
		interrupted[Removal{j, at}] = keys
	}
	for r, keys := range interrupted { // unordered: the result is a set
		withdrawn, _ := r.End(ctx, keys) // A full disk must not prevent a start. The next Open retries.
		for _, key := range withdrawn {
			records.add(Record{Key: key, State: Withdrawn})
		}
	}
	return nil
}

func encodeRemoval(at datastore.Key, keys []pointers.Key) []byte {
	app := keys[0].App
	value := append([]byte{byte(len(app))}, app...)
	for _, key := range keys {
		value = append(value, key.GUID[:]...)
	}
	return seal(at, value)
}

func decodeRemoval(at datastore.Key, sealed []byte) (keys []pointers.Key, err error) {
	value, err := unseal(at, sealed)
	if err != nil {
		return nil, err
	}
	end := 1 + int(value[0])
	if end > len(value) || len(value[end:])%idspace.Size != 0 {
		return nil, errors.New("malformed removal")
	}
	app := string(value[1:end])
	for guid := range slices.Chunk(value[end:], idspace.Size) {
		keys = append(keys, pointers.Key{GUID: idspace.ID(guid), App: app})
	}
	return keys, nil
}
