package stores

import (
	"context"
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

// An objectSet is a store's set of objects. The datastore has an empty entry for each.
type objectSet struct {
	disk   datastore.Batching
	prefix datastore.Key

	// writing serializes the changes, and guards the next three fields.
	writing     job.Mutex
	closed      bool         // the store has been removed
	uncertain   []idspace.ID // the objects of a failed write, which the datastore may have applied
	replacement *replacement // the latest one whose list is being read, or nil

	objects hosted.Set[struct{}]
	samples *samples
}

// A replacement collects the objects that are added or withdrawn while a new list is being read.
// Those calls are later than the list, and so take precedence.
type replacement struct{ touched map[idspace.ID]bool }

// loadSet reads the set that the datastore has under prefix.
func loadSet(ctx context.Context, disk datastore.Batching, prefix datastore.Key) (*objectSet, error) {
	s := &objectSet{disk: disk, prefix: prefix, writing: job.NewMutex()}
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

// apply adds or removes objects, first in the datastore. After an error, some may have changed. The
// caller must hold s.writing.
func (s *objectSet) apply(ctx context.Context, guids []idspace.ID, add bool) error {
	if err := s.write(ctx, s.uncertain, s.has); err != nil {
		return err
	}
	s.uncertain = nil
	for chunk := range slices.Chunk(guids, writeChunk) {
		if err := s.write(ctx, chunk, func(idspace.ID) bool { return add }); err != nil {
			s.uncertain = slices.Clone(chunk)
			return err
		}
		for _, g := range chunk {
			if add {
				s.objects.Put(g, struct{}{})
			} else {
				s.objects.Delete(g)
			}
		}
	}
	return nil
}

// write persists whether each object is a member.
func (s *objectSet) write(ctx context.Context, guids []idspace.ID, isMember func(idspace.ID) bool) error {
	if len(guids) == 0 {
		return nil
	}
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
