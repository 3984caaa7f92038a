package journal

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

const (
	// entrySize is the size of an entry: a GUID and a value.
	entrySize = idspace.Size + 4
	// maxPageEntries is the number of entries in a full page.
	maxPageEntries = 10_000
	// maxDeletions is the number of pages that are deleted in one batch.
	maxDeletions = 1000
	// pageOverhead is the approximate size of a page's key and checksum, in bytes.
	pageOverhead = 128
	// minCompaction is the number of bytes by which the log may always exceed its contents.
	minCompaction = 8 << 10
)

// A guidLog is a persistent map from objects to small values. Changes are appended as numbered
// pages, so changing a million objects takes a hundred writes, and rewrites no segment. The latest
// entry of an object applies. It is safe for concurrent use.
type guidLog[V ~uint32] struct {
	store   datastore.Batching
	prefix  string      // of the pages
	remedy  string      // for a damaged page, besides a restore
	failing atomic.Bool // the latest flush has failed

	mu      sync.Mutex
	current map[idspace.ID]V    // no zero values
	dirty   map[idspace.ID]bool // objects whose latest entries may differ from current

	writes   job.Mutex // held during writes; guards the fields below
	next     uint64    // the number of the next page
	pages    []uint64  // the numbers of the pages in use, ascending
	size     int       // of these pages, in bytes
	obsolete []uint64  // the numbers of the pages that await deletion, ascending
}

func newLog[V ~uint32](store datastore.Batching, prefix, remedy string) *guidLog[V] {
	return &guidLog[V]{store: store, prefix: prefix, remedy: remedy, current: map[idspace.ID]V{}, dirty: map[idspace.ID]bool{}, writes: job.NewMutex()}
}

func (l *guidLog[V]) pageKey(number uint64) datastore.Key {
	return datastore.RawKey(fmt.Sprintf("%s%016x", l.prefix, number))
}

// load reads the entries of the wanted objects.
func (l *guidLog[V]) load(ctx context.Context, wanted func(idspace.ID) bool) error {
	for page, err := range datastore.QueryIter(ctx, l.store, query.Query{Prefix: l.prefix, Orders: []query.Order{query.OrderByKey{}}}) {
		if err != nil {
			return err
		}
		at := datastore.NewKey(page.Key)
		number, keyErr := strconv.ParseUint(at.BaseNamespace(), 16, 64)
		entries, err := unseal(at, page.Value)
		if keyErr != nil || err != nil || len(entries)%entrySize != 0 {
			return fmt.Errorf("%s is damaged; restore the datastore, or %s", at, l.remedy)
		}
		for entry := range slices.Chunk(entries, entrySize) {
			if guid := idspace.ID(entry); wanted(guid) {
				l.set(guid, V(binary.BigEndian.Uint32(entry[idspace.Size:])))
			}
		}
		l.pages = append(l.pages, number)
		l.next = number + 1
		l.size += pageOverhead + len(entries)
	}
	return nil
}

func (l *guidLog[V]) set(guid idspace.ID, d V) {
	if d == 0 {
		delete(l.current, guid)
	} else {
		l.current[guid] = d
	}
}

func (l *guidLog[V]) get(guid idspace.ID) V {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.current[guid]
}

// forget deletes a value without a write, for an object that the next load will not want.
func (l *guidLog[V]) forget(guid idspace.ID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.current, guid)
}

// matching returns the objects whose values satisfy match.
func (l *guidLog[V]) matching(match func(V) bool) (guids []idspace.ID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for guid, d := range l.current { // unordered: the result is a set
		if match(d) {
			guids = append(guids, guid)
		}
	}
	return guids
}

// update persists new values. If that fails, the old ones remain. Concurrent calls, which must
// be for different objects, share a write.
func (l *guidLog[V]) update(ctx context.Context, changes map[idspace.ID]V) error {
	if l.failing.Load() { // Do not accumulate dirty objects while the disk is full.
		if err := l.flush(ctx); err != nil {
			return err
		}
	}
	old := l.swap(changes)
	err := l.flush(ctx)
	if err != nil {
		l.swap(old)
	}
	return err
}

// swap applies changes in memory, and returns those that undo them.
func (l *guidLog[V]) swap(changes map[idspace.ID]V) map[idspace.ID]V {
	l.mu.Lock()
	defer l.mu.Unlock()
	old := make(map[idspace.ID]V, len(changes))
	for guid, d := range changes { // unordered: objects are independent
		if was := l.current[guid]; was != d {
			old[guid] = was
			l.set(guid, d)
			l.dirty[guid] = true
		}
	}
	return old
}

// flush persists the values of the dirty objects.
func (l *guidLog[V]) flush(ctx context.Context) error {
	l.writes.Lock()
	defer l.writes.Unlock()
	l.mu.Lock()
	dirty := l.dirty
	l.dirty = map[idspace.ID]bool{}
	l.mu.Unlock()
	err := l.append(ctx, slices.Collect(maps.Keys(dirty)))
	l.failing.Store(err != nil)
	if err != nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		maps.Copy(l.dirty, dirty)
	}
	return err
}

// append writes the current values of guids. The number of a page that fails is used again, so
// the next page replaces whatever has reached the disk.
func (l *guidLog[V]) append(ctx context.Context, guids []idspace.ID) error {
	for some := range slices.Chunk(guids, maxPageEntries) {
		var entries []byte
		for _, guid := range some {
			entries = binary.BigEndian.AppendUint32(append(entries, guid[:]...), uint32(l.get(guid)))
		}
		at := l.pageKey(l.next)
		if err := errors.Join(l.store.Put(ctx, at, seal(at, entries)), l.store.Sync(ctx, at)); err != nil {
			return err
		}
		l.pages = append(l.pages, l.next)
		l.next++
		l.size += pageOverhead + len(entries)
	}
	return nil
}

// compact replaces the log by its contents once it is twice as large. It appends before it deletes,
// so a crash at any point changes no value. Failures leave at most one additional copy.
func (l *guidLog[V]) compact(ctx context.Context) error {
	l.writes.Lock()
	defer l.writes.Unlock()
	if err := l.deleteObsolete(ctx); err != nil {
		return err
	}
	l.mu.Lock()
	if l.size <= 2*entrySize*len(l.current)+minCompaction {
		l.mu.Unlock()
		return nil
	}
	l.current = maps.Collect(maps.All(l.current)) // A map never shrinks.
	guids := slices.Collect(maps.Keys(l.current))
	l.mu.Unlock()
	oldPages, oldSize := l.pages, l.size
	l.pages, l.size = nil, 0
	err := l.append(ctx, guids)
	if err == nil {
		l.obsolete = oldPages
	} else {
		l.obsolete = l.pages
		l.pages, l.size = oldPages, oldSize
	}
	return errors.Join(err, l.deleteObsolete(ctx))
}

func (l *guidLog[V]) deleteObsolete(ctx context.Context) error {
	for numbers := range slices.Chunk(l.obsolete, maxDeletions) {
		var deletions []change
		for _, number := range numbers {
			deletions = append(deletions, change{key: l.pageKey(number)})
		}
		if err := apply(ctx, l.store, deletions); err != nil {
			return err
		}
		l.obsolete = l.obsolete[len(numbers):]
	}
	l.obsolete = nil
	return nil
}

// discard deletes all pages, without reading them.
func (l *guidLog[V]) discard(ctx context.Context) error {
	var deletions []change
	for page, err := range datastore.QueryIter(ctx, l.store, query.Query{Prefix: l.prefix, KeysOnly: true, Orders: []query.Order{query.OrderByKey{}}}) {
		if err != nil {
			return err
		}
		deletions = append(deletions, change{key: datastore.NewKey(page.Key)})
	}
	if len(deletions) == 0 {
		return nil
	}
	return apply(ctx, l.store, deletions)
}
