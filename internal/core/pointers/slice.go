package pointers

import (
	"cmp"
	"fmt"
	"iter"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// BatchSlice is the part of a batch that arrived in one message, under one salt. Its pointers share
// the batch header and a list of GUIDs and hashes that proves their membership in the batch. The
// list is immutable. When only a few of the pointers are still stored, Store.Compact replaces the
// slice with a smaller one.
type BatchSlice struct {
	Roots int // number of salts of the batch

	name       wire.Sum // the batch's name
	app        string
	list       *batch.CompactList // nil for a batch of one
	guid       idspace.ID         // the object of a batch of one
	objects    int
	bytesEach  int     // bytes charged per pointer
	memoryEach int     // memory charged per pointer
	header     *Header // the newest header of the batch

	held      int      // number of its pointers that are stored
	groups    []*group // the groups of those pointers
	lastGroup *group   // cache: the group to which the last new pointer was added
	inStore   int32    // index in Store.slices
	inHeader  int32    // index in Header.slices
}

// NewBatchSlice returns a slice with no stored pointers. list must be nil for a batch of one.
func NewBatchSlice(signed *wire.SignedRecord, record *wire.BatchRecord, list *batch.CompactList) *BatchSlice {
	t := &BatchSlice{Roots: record.Salts(), name: record.Name(), app: record.App, list: list}
	if list == nil {
		t.guid, t.objects, t.bytesEach = wire.ID(record.Guid), 1, signed.Size()
		t.memoryEach = resident(t.bytesEach + entryOverhead + sliceOverhead)
		return t
	}
	for range t.Objects() {
		t.objects++
	}
	t.bytesEach = (list.Bytes()+signed.Size())/max(t.objects, 1) + 1
	t.memoryEach = resident(t.bytesEach + entryOverhead + sliceOverhead/max(t.objects, 1))
	return t
}

// OpenSingle verifies one pointer that arrived outside a Deposit message, and returns a Deposit for
// it. If the signed record covers several objects, proof must show that exactly one object belongs
// to the record's Merkle tree for the given salt. The caller must verify the signature of signed.
func OpenSingle(space idspace.Space, signed *wire.SignedRecord, record *wire.BatchRecord, salt uint32, proof []byte) (d Deposit, err error) {
	list, err := batch.OpenSingle(space, record, int(salt), proof)
	if err != nil {
		return d, err
	}
	slice := NewBatchSlice(signed, record, list)
	return Deposit{Signed: signed, Record: record, Slice: slice, Index: slice.Indexes(0, 1)[0]}, nil
}

// Salt returns the salt to which the slice's membership proofs apply.
func (t *BatchSlice) Salt() int { return t.list.Salt() }

// proves reports whether the slice has proofs for salt.
func (t *BatchSlice) proves(salt int) bool { return t.list != nil && t.list.Salt() == salt }

// Len returns the number of items in the slice. An item is an object, or a Merkle tree hash that
// stands for objects of the batch that are not in the slice.
func (t *BatchSlice) Len() int {
	if t.list == nil {
		return 1
	}
	return t.list.Len()
}

// object returns the GUID at an index. ok is false if the item there is a subtree hash.
func (t *BatchSlice) object(at int32) (guid idspace.ID, ok bool) {
	if t.list == nil {
		return t.guid, true
	}
	return t.list.GUID(int(at))
}

// GUID returns the GUID of the object at an index.
func (t *BatchSlice) GUID(at int32) idspace.ID {
	guid, _ := t.object(at)
	return guid
}

// Objects iterates over the indexes and GUIDs of the slice's objects, in the order of their salted
// keys.
func (t *BatchSlice) Objects() iter.Seq2[int32, idspace.ID] {
	return func(yield func(int32, idspace.ID) bool) {
		for i := range int32(t.Len()) {
			if guid, ok := t.object(i); ok && !yield(i, guid) {
				return
			}
		}
	}
}

// Indexes returns the indexes of up to limit objects, starting at index from.
func (t *BatchSlice) Indexes(from int32, limit int) (indexes []int32) {
	indexes = make([]int32, 0, min(limit, t.objects))
	for ; int(from) < t.Len() && len(indexes) < limit; from++ {
		if _, ok := t.object(from); ok {
			indexes = append(indexes, from)
		}
	}
	return indexes
}

// Prove returns an encoded proof that the objects at the given indexes belong to the batch. The
// indexes must be ascending.
func (t *BatchSlice) Prove(indexes []int32) []byte { return t.list.Prove(indexes) }

// appendTo appends the stored pointers of t to all. A pointer that is in several slices is appended
// only for its first, so that an iteration over all slices visits it once.
func (t *BatchSlice) appendTo(all []*Pointer) []*Pointer {
	for _, g := range t.groups {
		for _, p := range g.pointers {
			if p.group == g {
				all = append(all, p)
			}
		}
	}
	return all
}

// hold increments the number of stored pointers of t. For the first pointer, it also registers t
// with the store and with the header h, and registers h with its server.
func (s *Store) hold(t *BatchSlice, h *Header) {
	t.held++
	if t.held > 1 {
		return
	}
	t.header, t.inStore, t.inHeader = h, int32(len(s.slices)), int32(len(h.slices))
	s.slices, h.slices = append(s.slices, t), append(h.slices, t)
	if h.renewable() {
		if h.server.headers == nil {
			h.server.headers = make(map[wire.Sum]*Header)
		}
		h.server.headers[h.name] = h
	}
}

// release decrements the number of stored pointers of t. At zero it unregisters t, and also the
// header of t if that header has no other slices.
func (s *Store) release(t *BatchSlice) {
	t.held--
	if t.held > 0 {
		// Compaction is expensive, so wait until at most a quarter of the objects are still stored.
		if 4*t.held <= t.objects {
			s.Compact(t)
		}
		return
	}
	h := t.header
	var last *BatchSlice
	s.slices, last = swapRemove(s.slices, int(t.inStore))
	last.inStore = t.inStore
	h.slices, last = swapRemove(h.slices, int(t.inHeader))
	last.inHeader = t.inHeader
	if len(h.slices) == 0 {
		s.expiries.remove(h)
		if h.renewable() {
			delete(h.server.headers, h.name)
		}
	}
}

// Compact replaces t with a smaller slice if at most half of its objects are stored. Call it after
// storing the pointers of a new slice, because some may have been refused. When pointers are
// deleted later, the store compacts the slice by itself once a quarter is left.
func (s *Store) Compact(t *BatchSlice) {
	t.lastGroup = nil
	if t.held == 0 || 2*t.held > t.objects {
		return
	}
	entries := make([]*sliceEntry, 0, t.held)
	for _, g := range t.groups {
		for _, p := range g.pointers {
			entries = append(entries, p.entryIn(g))
		}
	}
	slices.SortFunc(entries, func(a, b *sliceEntry) int { return cmp.Compare(a.index, b.index) })
	indexes := make([]int32, len(entries))
	for i, e := range entries {
		indexes[i] = int32(e.index)
	}
	rest := *t
	rest.list, rest.objects = t.list.Subset(indexes), t.held
	for _, g := range rest.groups {
		g.slice = &rest
	}
	for at := range rest.Objects() {
		entries[0].index = uint16(at)
		entries = entries[1:]
	}
	s.slices[t.inStore], t.header.slices[t.inHeader] = &rest, &rest
	// Reset t, because the caller may still store more pointers from it.
	t.held, t.groups = 0, nil
}

// check verifies the groups and counters of t, and that the store and the header refer back to it.
func (t *BatchSlice) check(s *Store) error {
	held := 0
	for i, g := range t.groups {
		held += len(g.pointers)
		if g.slice != t || int(g.inSlice) != i {
			return fmt.Errorf("pointers: a group of %d is misplaced in a batch slice", len(g.pointers))
		}
		if err := g.check(); err != nil {
			return err
		}
	}
	if t.held == 0 || t.held != held || t.objects < held || s.slices[t.inStore] != t || t.header.slices[t.inHeader] != t || t.name != t.header.name {
		return fmt.Errorf("pointers: inconsistent batch slice: %d pointers stored of %d objects, counter says %d", held, t.objects, t.held)
	}
	return nil
}
