package pointers

import (
	"fmt"
	"iter"

	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// BatchSlice is the part of a batch that arrived in one message, under one salt. Its pointers share
// the batch header and a list of GUIDs and hashes that proves their membership in the batch. The
// list is immutable. When only a few of the pointers are still stored, BatchTable.Compact replaces
// the slice with a smaller one.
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
	inTable   int32    // index in BatchTable.slices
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

// checkSlice verifies the groups and counters of t, and that the table and the header refer to it.
func (bt *BatchTable) checkSlice(t *BatchSlice) error {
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
	if t.held == 0 || t.held != held || t.objects < held || bt.slices[t.inTable] != t || t.header.slices[t.inHeader] != t || t.name != t.header.name {
		return fmt.Errorf("pointers: inconsistent batch slice: %d pointers stored of %d objects, counter says %d", held, t.objects, t.held)
	}
	return nil
}
