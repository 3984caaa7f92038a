package journal

import (
	"context"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/catalog"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// rootHashes is the prefix of the segments' cached root hashes.
const rootHashes = "/roots/"

// LoadRoots sets the root hashes of the segments in records, for the given number of salts. It
// computes and caches those that are missing, damaged or for another number.
func (j *Journal) LoadRoots(ctx context.Context, records *Records, salts int) error {
	for i := range records.Segments {
		list := &records.Segments[i].List
		at := segmentKey(rootHashes, list.ID)
		sealed, err := j.store.Get(ctx, at)
		if err == nil {
			list.Roots, err = unseal(at, sealed)
		}
		if err == nil && len(list.Roots) == salts*idspace.Size {
			continue
		}
		list.Roots, err = batch.Roots(idspace.Hex, list.Objects, salts)
		if err != nil {
			return j.damaged(segmentKey(lists, list.ID), err)
		}
		j.cacheRoots(ctx, *list)
	}
	return nil
}

// cacheRoots stores the root hashes of list. It needs no sync, and a failure only costs time at the
// next start.
func (j *Journal) cacheRoots(ctx context.Context, list catalog.List) {
	if len(list.Roots) > 0 {
		at := segmentKey(rootHashes, list.ID)
		_ = j.store.Put(ctx, at, seal(at, slices.Clone(list.Roots)))
	}
}
