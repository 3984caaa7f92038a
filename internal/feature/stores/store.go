package stores

import (
	"context"
	"errors"
	"fmt"
	"math"
	"path"
	"slices"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/feature/hosted"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// writeChunk is the number of objects in one write to the datastore.
const writeChunk = 10_000

// A redo log is one value with an entry for each changed object: its GUID, and then 1 if it has
// been added or 0 if it has been dropped.
const logEntrySize = idspace.Size + 1

// An objectSet is a store's set of objects. The datastore has an empty entry for each.
type objectSet struct {
	disk   datastore.Batching
	prefix datastore.Key
	logKey datastore.Key // of the redo log, which exists while the entries are being replaced

	// writing serializes the changes, and guards the next four fields.
	writing     job.Mutex
	closed      bool         // the store has been removed
	uncertain   []idspace.ID // the objects whose entries may differ from the set
	logged      bool         // the datastore may have a redo log
	replacement *replacement // the latest one whose list is being read, or nil

	objects hosted.Set[struct{}]
	samples *samples
}

// A replacement collects the objects that are added or withdrawn while a new list is being read.
// Those calls are later than the list, and so take precedence.
type replacement struct{ touched map[idspace.ID]bool }

// loadSet reads the set that the datastore has under prefix, and finishes an interrupted
// replacement.
func loadSet(ctx context.Context, disk datastore.Batching, prefix, logKey datastore.Key) (*objectSet, error) {
	s := &objectSet{disk: disk, prefix: prefix, logKey: logKey, writing: job.NewMutex()}
	log, err := disk.Get(ctx, logKey)
	if len(log)%logEntrySize != 0 {
		err = fmt.Errorf("%s is truncated", logKey)
	}
	if err != nil && !errors.Is(err, datastore.ErrNotFound) {
		return nil, overlay.DatastoreError(err)
	}
	results, err := disk.Query(ctx, query.Query{Prefix: prefix.String(), KeysOnly: true})
	if err != nil {
		return nil, overlay.DatastoreError(err)
	}
	defer results.Close()
	for r, more := results.NextSync(); more; r, more = results.NextSync() {
		if r.Error != nil {
			return nil, overlay.DatastoreError(r.Error)
		}
		g, err := idspace.Parse(path.Base(r.Key))
		if err != nil {
			return nil, overlay.DatastoreError(fmt.Errorf("%s: %w", r.Key, err))
		}
		s.objects.Put(g, struct{}{})
	}
	s.logged = len(log) > 0
	s.redo(ctx, log)
	return s, ctx.Err()
}

func (s *objectSet) has(g idspace.ID) bool {
	_, found := s.objects.Get(g)
	return found
}

func (s *objectSet) len() int {
	return s.objects.Len()
}

// all returns the objects in ascending order.
func (s *objectSet) all() []idspace.ID {
	return s.page(idspace.ID{}, math.MaxInt)
}

// page returns up to limit objects in ascending order, beginning with from.
func (s *objectSet) page(from idspace.ID, limit int) (page []idspace.ID) {
	page = make([]idspace.ID, 0, min(limit, s.len()))
	for g := range s.objects.From(from) {
		if len(page) == limit {
			break
		}
		page = append(page, g)
	}
	return page
}

// diff returns what the sorted list has and the set lacks, and the reverse.
func (s *objectSet) diff(list []idspace.ID) (added, dropped []idspace.ID) {
	for g := range s.objects.All() {
		for len(list) > 0 && idspace.Compare(list[0], g) < 0 {
			added, list = append(added, list[0]), list[1:]
		}
		if len(list) > 0 && list[0] == g {
			list = list[1:]
		} else {
			dropped = append(dropped, g)
		}
	}
	return append(added, list...), dropped
}

// apply adds or removes objects, first in the datastore. After an error, the set is unchanged, but
// a restart may find some of the changes. The caller must hold s.writing.
func (s *objectSet) apply(ctx context.Context, guids []idspace.ID, add bool) error {
	if err := s.flush(ctx); err != nil {
		return err
	}
	if err := s.write(ctx, guids, func(idspace.ID) bool { return add }); err != nil {
		s.uncertain = guids
		return err
	}
	for _, g := range guids {
		s.setMember(g, add)
	}
	return nil
}

// replace adds and drops objects atomically: it commits the change with a single write, that of
// the redo log. The caller must hold s.writing.
func (s *objectSet) replace(ctx context.Context, added, dropped []idspace.ID) error {
	log := make([]byte, 0, (len(added)+len(dropped))*logEntrySize)
	for member, guids := range [][]idspace.ID{dropped, added} {
		for _, g := range guids {
			log = append(append(log, g[:]...), byte(member))
		}
	}
	if err := s.flush(ctx); err != nil || len(log) == 0 {
		return err
	}
	s.logged = true
	if err := putSynced(ctx, s.disk, s.logKey, log); err != nil {
		return err
	}
	s.redo(ctx, log)
	return nil
}

// redo applies a redo log that the datastore has.
func (s *objectSet) redo(ctx context.Context, log []byte) {
	for entry := range slices.Chunk(log, logEntrySize) {
		s.setMember(idspace.ID(entry), entry[idspace.Size] == 1)
		s.uncertain = append(s.uncertain, idspace.ID(entry))
	}
	_ = s.flush(ctx) // After an error the log remains, and the next change or start tries again.
}

func (s *objectSet) setMember(g idspace.ID, member bool) {
	if member {
		s.objects.Put(g, struct{}{})
	} else {
		s.objects.Delete(g)
	}
}

// flush makes the entries agree with the set, and deletes the redo log, which would undo later
// changes.
func (s *objectSet) flush(ctx context.Context) error {
	err := s.write(ctx, s.uncertain, s.has)
	if err == nil && s.logged {
		err = overlay.DatastoreError(errors.Join(s.disk.Delete(ctx, s.logKey), s.disk.Sync(ctx, s.logKey)))
	}
	if err == nil {
		s.uncertain, s.logged = nil, false
	}
	return err
}

func putSynced(ctx context.Context, disk datastore.Datastore, key datastore.Key, value []byte) error {
	return overlay.DatastoreError(errors.Join(disk.Put(ctx, key, value), disk.Sync(ctx, key)))
}

// write persists whether each object is a member.
func (s *objectSet) write(ctx context.Context, guids []idspace.ID, isMember func(idspace.ID) bool) error {
	for chunk := range slices.Chunk(guids, writeChunk) {
		if err := s.writeBatch(ctx, chunk, isMember); err != nil {
			return err
		}
	}
	return nil
}

func (s *objectSet) writeBatch(ctx context.Context, guids []idspace.ID, isMember func(idspace.ID) bool) error {
	ctx, cancel := overlay.WithDefaultTimeout(ctx)
	defer cancel()
	batch, err := s.disk.Batch(ctx)
	for i := 0; i < len(guids) && err == nil; i++ {
		if key := datastore.RawKey(s.prefix.String() + "/" + guids[i].String()); isMember(guids[i]) {
			err = batch.Put(ctx, key, []byte{})
		} else {
			err = batch.Delete(ctx, key)
		}
	}
	if err == nil {
		err = batch.Commit(ctx)
	}
	if err == nil {
		err = s.disk.Sync(ctx, s.prefix)
	}
	return overlay.DatastoreError(err)
}
