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
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

const (
	// deadlinePages is the prefix of the log's values.
	deadlinePages = "/deadlines/"
	// deadlineSize is the size of an entry: a GUID and a deadline.
	deadlineSize = idspace.Size + 4
	// maxPageEntries is the number of entries in a full page.
	maxPageEntries = 10_000
	// maxDeletions is the number of pages that are deleted in one batch.
	maxDeletions = 1000
	// pageOverhead is the approximate size of a page's key and checksum, in bytes.
	pageOverhead = 128
	// minCompaction is the number of bytes by which the log may always exceed its contents.
	minCompaction = 8 << 10
)

// A deadlineLog is a persistent map from objects to deadlines. Changes are appended as numbered
// pages, so announcing a million objects again takes a hundred writes, and rewrites no segment. The
// latest entry of an object applies. It is safe for concurrent use.
type deadlineLog struct {
	store   datastore.Batching
	failing atomic.Bool // the latest flush has failed

	mu      sync.Mutex
	current map[idspace.ID]deadline // no zero values
	dirty   map[idspace.ID]bool     // objects whose latest entries may differ from current

	writes   job.Mutex // held during writes; guards the fields below
	next     uint64    // the number of the next page
	pages    []uint64  // the numbers of the pages in use, ascending
	size     int       // of these pages, in bytes
	obsolete []uint64  // the numbers of the pages that await deletion, ascending
}

func newDeadlineLog(store datastore.Batching) *deadlineLog {
	return &deadlineLog{store: store, current: map[idspace.ID]deadline{}, dirty: map[idspace.ID]bool{}, writes: job.NewMutex()}
}

func pageKey(number uint64) datastore.Key {
	return datastore.RawKey(fmt.Sprintf("%s%016x", deadlinePages, number))
}

// load reads the entries of the wanted objects.
func (l *deadlineLog) load(ctx context.Context, wanted func(idspace.ID) bool) error {
	for page, err := range datastore.QueryIter(ctx, l.store, query.Query{Prefix: deadlinePages, Orders: []query.Order{query.OrderByKey{}}}) {
		if err != nil {
			return err
		}
		at := datastore.NewKey(page.Key)
		number, keyErr := strconv.ParseUint(at.BaseNamespace(), 16, 64)
		entries, err := unseal(at, page.Value)
		if keyErr != nil || err != nil || len(entries)%deadlineSize != 0 {
			return fmt.Errorf("%s is damaged; restore the datastore, or start once without WithProvideTTL to discard all deadlines", at)
		}
		for entry := range slices.Chunk(entries, deadlineSize) {
			if guid := idspace.ID(entry); wanted(guid) {
				l.set(guid, deadline(binary.BigEndian.Uint32(entry[idspace.Size:])))
			}
		}
		l.pages = append(l.pages, number)
		l.next = number + 1
		l.size += pageOverhead + len(entries)
	}
	return nil
}

func (l *deadlineLog) set(guid idspace.ID, d deadline) {
	if d == unset {
		delete(l.current, guid)
	} else {
		l.current[guid] = d
	}
}

func (l *deadlineLog) get(guid idspace.ID) deadline {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.current[guid]
}

// forget deletes the deadline of an object that is no longer published. That needs no write,
// because load skips such objects, and a later publish appends a new entry first.
func (l *deadlineLog) forget(guid idspace.ID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.current, guid)
}

// due returns the objects whose deadlines have passed.
func (l *deadlineLog) due(now time.Time) (guids []idspace.ID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for guid, d := range l.current { // unordered: the result is a set
		if d.passed(now) {
			guids = append(guids, guid)
		}
	}
	return guids
}

// update persists new deadlines. If that fails, the old ones remain. Concurrent calls, which must
// be for different objects, share a write.
func (l *deadlineLog) update(ctx context.Context, changes map[idspace.ID]deadline) error {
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
func (l *deadlineLog) swap(changes map[idspace.ID]deadline) map[idspace.ID]deadline {
	l.mu.Lock()
	defer l.mu.Unlock()
	old := make(map[idspace.ID]deadline, len(changes))
	for guid, d := range changes { // unordered: objects are independent
		if was := l.current[guid]; was != d {
			old[guid] = was
			l.set(guid, d)
			l.dirty[guid] = true
		}
	}
	return old
}

// flush persists the deadlines of the dirty objects.
func (l *deadlineLog) flush(ctx context.Context) error {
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

// append writes the current deadlines of guids. The number of a page that fails is used again, so
// the next page replaces whatever has reached the disk.
func (l *deadlineLog) append(ctx context.Context, guids []idspace.ID) error {
	for some := range slices.Chunk(guids, maxPageEntries) {
		var entries []byte
		for _, guid := range some {
			entries = binary.BigEndian.AppendUint32(append(entries, guid[:]...), uint32(l.get(guid)))
		}
		at := pageKey(l.next)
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
// so a crash at any point changes no deadline. Failures leave at most one additional copy.
func (l *deadlineLog) compact(ctx context.Context) error {
	l.writes.Lock()
	defer l.writes.Unlock()
	if err := l.deleteObsolete(ctx); err != nil {
		return err
	}
	l.mu.Lock()
	if l.size <= 2*deadlineSize*len(l.current)+minCompaction {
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

func (l *deadlineLog) deleteObsolete(ctx context.Context) error {
	for numbers := range slices.Chunk(l.obsolete, maxDeletions) {
		var deletions []change
		for _, number := range numbers {
			deletions = append(deletions, change{key: pageKey(number)})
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
func (l *deadlineLog) discard(ctx context.Context) error {
	var deletions []change
	for page, err := range datastore.QueryIter(ctx, l.store, query.Query{Prefix: deadlinePages, KeysOnly: true, Orders: []query.Order{query.OrderByKey{}}}) {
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
