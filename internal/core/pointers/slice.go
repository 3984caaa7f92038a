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
// the header and the list that proves them. Only which of its pointers are held changes. When few
// are left, the store replaces the slice by a smaller one (Store.Compact).
type BatchSlice struct {
	Roots int // how many salts the batch has

	name      wire.Sum // of the batch
	app       string
	list      *batch.CompactList // nil if the batch has a single object:
	guid      idspace.ID         // this one
	objects   int
	bytesEach int     // how many bytes each pointer counts for
	header    *Header // the newest of the batch

	held      int      // pointers in the store
	groups    []*group // of these pointers
	lastGroup *group   // where the last new pointer went: others mostly follow
	inStore   int32    // the index in Store.slices
	inHeader  int32    // the index in Header.slices
}

// NewBatchSlice returns a slice of which nothing is held yet. A batch of one has no list.
func NewBatchSlice(signed *wire.SignedRecord, record *wire.BatchRecord, list *batch.CompactList) *BatchSlice {
	t := &BatchSlice{Roots: record.Salts(), name: record.Name(), app: record.App, list: list}
	if list == nil {
		t.guid, t.objects, t.bytesEach = wire.ID(record.Guid), 1, signed.Size()
		return t
	}
	for range t.Objects() {
		t.objects++
	}
	t.bytesEach = (list.Bytes()+signed.Size())/max(t.objects, 1) + 1
	return t
}

// OpenSingle reads a pointer that travels by itself: the header of a batch, whose signature the
// caller checks, and if the batch has several objects, a list that proves one of them under a salt.
func OpenSingle(space idspace.Space, signed *wire.SignedRecord, record *wire.BatchRecord, salt uint32, proof []byte) (d Deposit, err error) {
	list, err := batch.OpenSingle(space, record, int(salt), proof)
	if err != nil {
		return d, err
	}
	slice := NewBatchSlice(signed, record, list)
	return Deposit{Signed: signed, Record: record, Slice: slice, Index: slice.Indexes(0, 1)[0]}, nil
}

// Salt is the salt under which the slice proves its objects.
func (t *BatchSlice) Salt() int { return t.list.Salt() }

// proves reports whether the slice has proofs under a salt.
func (t *BatchSlice) proves(salt int) bool { return t.list != nil && t.list.Salt() == salt }

// Len is how many items the slice has: objects, and hashes of objects that went elsewhere.
func (t *BatchSlice) Len() int {
	if t.list == nil {
		return 1
	}
	return t.list.Len()
}

// object returns the object at an index; not ok if the item there is a hash.
func (t *BatchSlice) object(at int32) (guid idspace.ID, ok bool) {
	if t.list == nil {
		return t.guid, true
	}
	return t.list.GUID(int(at))
}

// GUID is the object at an index.
func (t *BatchSlice) GUID(at int32) idspace.ID {
	guid, _ := t.object(at)
	return guid
}

// Objects lists the objects with their indexes, in the order of their keys.
func (t *BatchSlice) Objects() iter.Seq2[int32, idspace.ID] {
	return func(yield func(int32, idspace.ID) bool) {
		for i := range int32(t.Len()) {
			if guid, ok := t.object(i); ok && !yield(i, guid) {
				return
			}
		}
	}
}

// Indexes lists the indexes of at most so many objects, starting with the item at from.
func (t *BatchSlice) Indexes(from int32, most int) (indexes []int32) {
	indexes = make([]int32, 0, min(most, t.objects))
	for ; int(from) < t.Len() && len(indexes) < most; from++ {
		if _, ok := t.object(from); ok {
			indexes = append(indexes, from)
		}
	}
	return indexes
}

// Prove returns the list that proves the objects at these indexes, which rise, and no others.
func (t *BatchSlice) Prove(indexes []int32) []byte { return t.list.Prove(indexes) }

// appendTo appends the pointers that came in the slice.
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

// hold counts one more pointer of a slice, whose batch has this header. With its first pointer
// the store knows the slice, and the server the header.
func (s *Store) hold(t *BatchSlice, h *Header) {
	if t.held++; t.held > 1 {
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

// release counts one pointer less. With its last pointer the slice is forgotten, and with its
// last slice the header.
func (s *Store) release(t *BatchSlice) {
	if t.held--; t.held > 0 {
		if 4*t.held <= t.objects { // not at each half: it hashes what is left
			s.Compact(t)
		}
		return
	}
	h := t.header
	var last *BatchSlice
	s.slices, last = cutAt(s.slices, int(t.inStore))
	last.inStore = t.inStore
	h.slices, last = cutAt(h.slices, int(t.inHeader))
	last.inHeader = t.inHeader
	if len(h.slices) == 0 {
		s.expiries.remove(h)
		if h.renewable() {
			delete(h.server.headers, h.name)
		}
	}
}

// Compact replaces a slice by a smaller one if no more than half of its pointers are held. Whoever
// has stored a new slice calls it: some pointers may not have been taken. When pointers go, the
// store waits until a quarter is left.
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
	t.held, t.groups = 0, nil // more of it may come yet
}

// check verifies that a slice knows its pointers, and that the store and the header know the
// slice.
func (t *BatchSlice) check(s *Store) error {
	held := 0
	for i, g := range t.groups {
		if held += len(g.pointers); g.slice != t || int(g.inSlice) != i {
			return fmt.Errorf("pointers: a group of %d is misplaced in a batch slice", len(g.pointers))
		}
		if err := g.check(); err != nil {
			return err
		}
	}
	if t.held == 0 || t.held != held || t.objects < held || s.slices[t.inStore] != t || t.header.slices[t.inHeader] != t || t.name != t.header.name {
		return fmt.Errorf("pointers: %d of a batch slice of %d, %d counted", held, t.objects, t.held)
	}
	return nil
}
