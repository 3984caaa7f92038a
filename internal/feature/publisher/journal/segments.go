package journal

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strconv"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"

	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/catalog"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// A large batch is recorded as a segment, in two values: its list, which never changes, and its
// descriptor, which says which objects have been removed. The list is written first and deleted
// last, so a list without a descriptor is garbage. An object's own record, if it has one, takes
// precedence over the segments.

const (
	lists       = "/lists/"
	descriptors = "/segments/"
)

// segmentState is the state of a segment's descriptor. It is guarded by Journal.segmentWrites.
type segmentState struct {
	written State // None until the descriptor is persisted
}

type segment = catalog.Segment[segmentState]

func segmentKey(prefix string, id catalog.ID) datastore.Key {
	return datastore.RawKey(fmt.Sprintf("%s%016x", prefix, uint64(id)))
}

// seal appends a checksum of key and value.
func seal(at datastore.Key, value []byte) []byte {
	return binary.BigEndian.AppendUint32(value, crc32.Update(crc32.Checksum(at.Bytes(), castagnoli), castagnoli, value))
}

func unseal(at datastore.Key, sealed []byte) ([]byte, error) {
	end := len(sealed) - 4
	if end < 1 || binary.BigEndian.Uint32(sealed[end:]) != crc32.Update(crc32.Checksum(at.Bytes(), castagnoli), castagnoli, sealed[:end]) {
		return nil, errors.New("checksum mismatch")
	}
	return sealed[:end], nil
}

// MarkPublishedAs is like MarkPublished, but records the objects as one segment. The list must
// consist of the locked keys.
func (e *Entries) MarkPublishedAs(ctx context.Context, list catalog.List) error {
	fresh := make([]pointers.Key, 0, len(e.keys))
	var recorded []pointers.Key
	if err := e.settle(ctx); err != nil {
		return err
	}
	for _, key := range e.keys {
		state, err := e.journal.State(ctx, key)
		if err != nil {
			return err
		}
		if state != Published {
			fresh = append(fresh, key)
		}
		if state != None {
			recorded = append(recorded, key)
		}
	}
	err := e.Only(recorded).replaceBy(ctx, catalog.Contents{List: list})
	if err != nil && e.Only(fresh).rollBack(ctx) {
		return err
	}
	e.journal.markUnconfirmed(fresh)
	return err
}

// Regroup records as one segment those of the locked objects that are in state Published. It
// changes no object's state. The list must consist of the locked keys.
func (e *Entries) Regroup(ctx context.Context, list catalog.List) error {
	c := catalog.Contents{List: list}
	var published []pointers.Key
	for i := range list.Objects.Len() {
		key := pointers.Key{GUID: list.GUID(i), App: list.App}
		switch state, err := e.journal.State(ctx, key); {
		case err != nil:
			return err
		case state == Published:
			published = append(published, key)
		default:
			c.Removed = c.Removed.With(i)
		}
	}
	if len(published) == 0 {
		return nil
	}
	return e.Only(published).replaceBy(ctx, c)
}

// replaceBy persists a segment that has the locked objects, and then deletes their other records.
func (e *Entries) replaceBy(ctx context.Context, c catalog.Contents) error {
	j, ctx := e.journal, context.WithoutCancel(ctx)
	if err := j.writeList(ctx, c.List); err != nil {
		return err
	}
	j.mu.Lock()
	seg := j.segments.Add(c)
	j.dirty[seg] = true
	j.mu.Unlock()
	if err := j.flushSegments(ctx); err != nil {
		return err
	}
	j.removeFromSegments(e.keys, seg)
	if err := j.flushSegments(ctx); err != nil {
		return err
	}
	return e.writeRecords(ctx, func(State) State { return None })
}

func (j *Journal) writeList(ctx context.Context, list catalog.List) error {
	j.segmentWrites.Lock()
	defer j.segmentWrites.Unlock()
	if j.format != segmentsFormat {
		if err := j.put(ctx, versionKey, []byte(segmentsFormat)); err != nil {
			return fmt.Errorf("writing %s: %w", j.prefix.Child(versionKey), err)
		}
		j.format = segmentsFormat
	}
	at := segmentKey(lists, list.ID)
	if err := j.put(ctx, at, seal(at, list.Objects.AppendWhole(make([]byte, 0, list.Objects.Bytes()+crc32.Size)))); err != nil {
		return fmt.Errorf("writing %s: %w", j.prefix.Child(at), err)
	}
	j.cacheRoots(ctx, list)
	return nil
}

// removeFromSegments removes keys from all segments other than keep, in memory.
func (j *Journal) removeFromSegments(keys []pointers.Key, keep *segment) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, key := range keys {
		for _, m := range j.segments.Find(key.GUID, key.App) {
			if m.Segment != keep {
				j.segments.Remove(m.Segment, m.Index)
				j.dirty[m.Segment] = true
			}
		}
	}
}

// flushSegments persists the descriptors that differ from memory, and deletes empty segments. After
// a failure they stay dirty, and no other change succeeds before they are written.
func (j *Journal) flushSegments(ctx context.Context) error {
	j.mu.Lock()
	clean := len(j.dirty) == 0
	j.mu.Unlock()
	if clean {
		return nil
	}
	j.segmentWrites.Lock()
	defer j.segmentWrites.Unlock()
	changes, sizes := j.descriptorChanges()
	if len(changes) == 0 {
		return nil // A concurrent call has written them.
	}
	if err := j.groupCommit(ctx, changes); err != nil {
		return fmt.Errorf("writing %s: %w", j.prefix.Child(changes[0].key), err)
	}
	for seg, size := range sizes { // unordered: segments are independent
		seg.State.written = Published
		j.mu.Lock()
		if seg.Len() == size { // Segments only shrink, so it has not changed meanwhile.
			delete(j.dirty, seg)
		}
		if size == 0 {
			j.segments.Delete(seg)
		}
		j.mu.Unlock()
		if size == 0 {
			_ = j.store.Delete(ctx, segmentKey(lists, seg.ID)) // Otherwise the next Open deletes it.
			_ = j.store.Delete(ctx, segmentKey(rootHashes, seg.ID))
		}
	}
	return nil
}

// descriptorChanges returns the writes for the dirty segments, and their current sizes.
func (j *Journal) descriptorChanges() (changes []change, sizes map[*segment]int) {
	j.mu.Lock()
	defer j.mu.Unlock()
	sizes = make(map[*segment]int, len(j.dirty))
	for seg := range j.dirty { // unordered: the order within a commit does not matter
		o := change{key: segmentKey(descriptors, seg.ID), was: seg.State.written}
		if sizes[seg] = seg.Len(); seg.Len() > 0 {
			value := append(append([]byte{byte(len(seg.App))}, seg.App...), seg.Contents().Removed...)
			o.is, o.value = Published, seal(o.key, value)
		}
		changes = append(changes, o)
	}
	return changes, sizes
}

// loadSegments reads all segments into memory. It calls found with the key of each descriptor.
func (j *Journal) loadSegments(ctx context.Context, found func(datastore.Key)) error {
	var all []catalog.Contents
	for entry, err := range datastore.QueryIter(ctx, j.store, query.Query{Prefix: descriptors}) {
		if err != nil {
			return fmt.Errorf("reading %s: %w", j.prefix, err)
		}
		at := datastore.NewKey(entry.Key)
		c, err := j.readSegment(ctx, at, entry.Value)
		if err != nil {
			return j.damaged(at, err)
		}
		all = append(all, c)
		found(at)
	}
	j.segments.Load(all)
	for seg := range j.segments.Segments() {
		seg.State.written = Published
	}
	return nil
}

func (j *Journal) readSegment(ctx context.Context, at datastore.Key, sealed []byte) (c catalog.Contents, err error) {
	value, err := unseal(at, sealed)
	if err != nil {
		return c, err
	}
	id, err := strconv.ParseUint(at.BaseNamespace(), 16, 64)
	end := 1 + int(value[0])
	if err != nil || end > len(value) {
		return c, errors.New("malformed descriptor")
	}
	c.ID, c.App, c.Removed = catalog.ID(id), string(value[1:end]), slices.Clone(value[end:])
	listKey := segmentKey(lists, c.ID)
	list, err := j.store.Get(ctx, listKey)
	if err == nil {
		list, err = unseal(listKey, list)
	}
	if err == nil {
		c.Objects, err = batch.RestoreWhole(idspace.Hex, list)
	}
	if err != nil {
		return c, fmt.Errorf("its list %s: %w", j.prefix.Child(listKey), err)
	}
	if !c.Removed.Below(c.Objects.Len()) {
		return c, errors.New("the bitmap is longer than the list")
	}
	return c, nil
}

// deleteOrphans deletes the values below prefix that a crash or an earlier release has left without
// a descriptor. A failure only wastes space.
func (j *Journal) deleteOrphans(ctx context.Context, prefix string) {
	var orphans []datastore.Key
	for entry, err := range datastore.QueryIter(ctx, j.store, query.Query{Prefix: prefix, KeysOnly: true}) {
		if err != nil {
			return
		}
		at := datastore.NewKey(entry.Key)
		if id, err := strconv.ParseUint(at.BaseNamespace(), 16, 64); err == nil && j.segments.Get(catalog.ID(id)) == nil {
			orphans = append(orphans, at)
		}
	}
	for _, at := range orphans {
		_ = j.store.Delete(ctx, at)
	}
}

// effectiveSegments returns the segments without the objects that have a record of their own.
func (j *Journal) effectiveSegments(records *Records) (all []catalog.Contents) {
	overridden := make(map[*segment][]int)
	for _, of := range []map[string][]idspace.ID{records.Published, records.Withdrawn} {
		for app, ids := range of { // unordered: the result is a set
			for _, guid := range ids {
				for _, m := range j.segments.Find(guid, app) {
					overridden[m.Segment] = append(overridden[m.Segment], m.Index)
				}
			}
		}
	}
	for seg := range j.segments.Segments() {
		c := seg.Contents()
		if indexes := overridden[seg]; indexes != nil {
			c.Removed = slices.Clone(c.Removed)
			for _, i := range indexes {
				c.Removed = c.Removed.With(i)
			}
		}
		if c.Len() > 0 {
			all = append(all, c)
		}
	}
	return all
}
