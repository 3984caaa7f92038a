package batch

import (
	"bytes"
	"errors"
	"fmt"
	"iter"
	"math"
	"math/bits"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/keyrange"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Part is a subset of a batch's objects, with the proof that they belong to the batch. An object
// may be included under only some of its salts. A Part is immutable.
type Part struct {
	key        keyFunc
	commitment commitment
	lists      []list // indexed by salt; nil for a salt without objects
}

// commitment holds the header fields that identify a batch's objects: the GUID for a batch of one,
// and otherwise the object count and the root hashes of the tries.
type commitment struct {
	guid  []byte
	count uint32
	roots []byte
}

// Leaf is one object under one salt.
type Leaf struct {
	Salt int
	GUID idspace.ID
	Key  idspace.ID // the salted key under which the object is published
}

// keyFunc returns the key of an object under a salt.
type keyFunc func(salt int, guid idspace.ID) idspace.ID

func salted(space idspace.Space, roots int) keyFunc {
	return func(salt int, guid idspace.ID) idspace.ID { return space.Salted(guid, salt, roots) }
}

// Build returns a Part that contains the whole batch of the given objects. roots is the number of
// salts, and so of root nodes, per object. The GUIDs must be distinct.
func Build(space idspace.Space, guids []idspace.ID, roots int) (*Part, error) {
	return build(salted(space, roots), guids, roots)
}

func build(key keyFunc, guids []idspace.ID, roots int) (*Part, error) {
	if len(guids) == 0 || roots < 1 || roots > wire.MaxRoots {
		return nil, fmt.Errorf("batch of %d objects with %d roots", len(guids), roots)
	}
	p := &Part{key: key, commitment: commitment{count: uint32(len(guids))}, lists: make([]list, roots)}
	for salt := range p.lists {
		l, err := newList(func(guid idspace.ID) idspace.ID { return key(salt, guid) }, guids)
		if err != nil {
			return nil, err
		}
		root, err := l.fold()
		if err != nil {
			return nil, err
		}
		p.lists[salt], p.commitment.roots = l, append(p.commitment.roots, root[:]...)
	}
	if len(guids) == 1 {
		p.commitment = commitment{guid: bytes.Clone(guids[0][:])}
	}
	return p, nil
}

// newList returns the unpruned list of the given objects, sorted by key.
func newList(key func(guid idspace.ID) idspace.ID, guids []idspace.ID) (list, error) {
	keys := make([]idspace.ID, len(guids))
	for i, g := range guids {
		keys[i] = key(g)
	}
	order := sortedOrder(keys)
	l := make(list, len(guids))
	for i, at := range order {
		l[i] = item{leaf: true, value: guids[at], key: keys[at]}
		if i == 0 {
			continue
		}
		var ok bool
		l[i].joint, ok = firstDiff(l[i-1].key, l[i].key)
		if !ok {
			return nil, fmt.Errorf("objects %v and %v have the same key", l[i-1].value, l[i].value)
		}
	}
	return l, nil
}

// sortedOrder returns the indexes of keys in the order of the keys. Keys are hashes, so one pass
// into as many buckets as there are keys leaves little to compare.
func sortedOrder(keys []idspace.ID) []int32 {
	low, high := uint64(math.MaxUint64), uint64(0)
	for _, key := range keys {
		low, high = min(low, keyrange.Head(key)), max(high, keyrange.Head(key))
	}
	shift := max(bits.Len64(high-low)-bits.Len(uint(len(keys))), 0)
	next := make([]int32, (high-low)>>shift+2)
	for _, key := range keys {
		next[(keyrange.Head(key)-low)>>shift+1]++
	}
	for i := 1; i < len(next); i++ {
		next[i] += next[i-1]
	}
	order := make([]int32, len(keys))
	for i, key := range keys {
		at := &next[(keyrange.Head(key)-low)>>shift]
		order[*at] = int32(i)
		*at++
	}
	start := int32(0)
	for _, end := range next {
		if end-start > 1 {
			slices.SortFunc(order[start:end], func(a, b int32) int { return idspace.Compare(keys[a], keys[b]) })
		}
		start = end
	}
	return order
}

// Open decodes the packed lists that accompany the header of a batch of several objects, and
// verifies them against the header. The caller must have verified the header's signature.
func Open(space idspace.Space, header *wire.BatchRecord, lists [][]byte) (*Part, error) {
	return open(salted(space, header.Salts()), header, lists)
}

func open(key keyFunc, header *wire.BatchRecord, lists [][]byte) (*Part, error) {
	switch {
	case header.Objects() < 2:
		return nil, errors.New("unexpected lists for a batch of one")
	case len(lists) != header.Salts():
		return nil, fmt.Errorf("%d lists for %d salts", len(lists), header.Salts())
	}
	p := &Part{key: key, commitment: commitment{count: header.Count, roots: header.Roots}, lists: make([]list, len(lists))}
	nonEmpty := false
	for salt, packed := range lists {
		if len(packed) == 0 {
			continue
		}
		l, err := read(packed, func(guid idspace.ID) idspace.ID { return key(salt, guid) })
		if err == nil {
			err = l.verify(header.Root(salt), header.Count)
		}
		if err != nil {
			return nil, fmt.Errorf("salt %d: %w", salt, err)
		}
		p.lists[salt], nonEmpty = l, true
	}
	if !nonEmpty {
		return nil, errors.New("part has no objects")
	}
	return p, nil
}

// OpenSingle decodes and verifies a packed list that proves exactly one object under salt. It
// returns nil for a batch of one, which needs no list because its header contains the GUID.
func OpenSingle(space idspace.Space, header *wire.BatchRecord, salt int, list []byte) (*CompactList, error) {
	switch {
	case len(header.Guid) == idspace.Size && len(list) == 0:
		return nil, nil
	case len(header.Guid) > 0:
		return nil, errors.New("unexpected proof for a batch of one")
	case salt < 0 || salt >= header.Salts():
		return nil, fmt.Errorf("proof under salt %d of %d", salt, header.Salts())
	}
	lists := make([][]byte, header.Salts())
	lists[salt] = list
	p, err := Open(space, header, lists)
	if err != nil {
		return nil, err
	}
	if n := p.Len(); n != 1 {
		return nil, fmt.Errorf("proof of %d objects, want one", n)
	}
	return p.Compact()[salt], nil
}

// Commit sets the fields of header that identify the batch's objects.
func (p *Part) Commit(header *wire.BatchRecord) {
	header.Guid, header.Count, header.Roots = bytes.Clone(p.commitment.guid), p.commitment.count, bytes.Clone(p.commitment.roots)
}

// Len returns the number of leaves. An object counts once for each salt.
func (p *Part) Len() (n int) {
	for range p.Leaves() {
		n++
	}
	return n
}

// Leaves iterates over the leaves of p, ordered by salt and then by key.
func (p *Part) Leaves() iter.Seq[Leaf] {
	return func(yield func(Leaf) bool) {
		for salt, l := range p.lists {
			for i := range l {
				if l[i].leaf && !yield(Leaf{Salt: salt, GUID: l[i].value, Key: l[i].key}) {
					return
				}
			}
		}
	}
}
