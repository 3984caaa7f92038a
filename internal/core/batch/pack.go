package batch

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A list is packed as (docs/protocol.md §4.7)
//
//	uvarint  how many items there are, at least 2
//	bits     for each item, the most significant bit first: it is a hash; zeros up to a whole byte
//	joints   for two neighbors of which at least one is a hash: the bit of the node between them
//	items    GUIDs and hashes, 20 bytes each
//
// The joint of two neighboring objects follows from their keys. A batch of one has no lists.

// packer writes the first part of a packed list: count, kinds and joints. The caller adds the rest.
type packer struct {
	data      []byte
	kinds     int // where the kinds begin in data
	added     int
	afterLeaf bool
}

// newPacker begins a list of so many items at the end of b.
func newPacker(b []byte, items int) packer {
	b = binary.AppendUvarint(b, uint64(items))
	return packer{data: append(b, make([]byte, kindBytes(items))...), kinds: len(b)}
}

// add writes the kind of the next item, and its joint with the one before.
func (p *packer) add(leaf bool, joint uint8) {
	if !leaf {
		p.data[p.kinds+p.added/8] |= 0x80 >> (p.added % 8)
	}
	if p.added > 0 && !(p.afterLeaf && leaf) {
		p.data = append(p.data, joint)
	}
	p.added, p.afterLeaf = p.added+1, leaf
}

// appendTo appends the packed list to b.
func (l list) appendTo(b []byte) []byte {
	p := newPacker(b, len(l))
	for i := range l {
		p.add(l[i].leaf, l[i].joint)
	}
	b = p.data
	for i := range l {
		b = append(b, l[i].what[:]...)
	}
	return b
}

// packedSize is how many bytes the packed list has at most.
func (l list) packedSize() int {
	size := 2 + kindBytes(len(l)) + len(l)*idspace.Size
	for i := 1; i < len(l); i++ {
		if !l[i-1].leaf || !l[i].leaf {
			size++
		}
	}
	return size
}

func kindBytes(items int) int { return (items + 7) / 8 }

// read unpacks a list. It does not check its hashes.
func read(packed []byte, key func(guid idspace.ID) idspace.ID) (list, error) {
	l, joints, rest, err := readKinds(packed)
	if err != nil {
		return nil, err
	}
	if len(rest) != joints+len(l)*idspace.Size {
		return nil, fmt.Errorf("%d bytes for %d joints and %d items", len(rest), joints, len(l))
	}
	rest = l.readJoints(rest)
	return l, l.readItems(rest, key)
}

// readKinds reads which items are objects, and counts the joints that follow. It allocates no more
// items than packed has bytes for.
func readKinds(packed []byte) (l list, joints int, rest []byte, err error) {
	items, n := binary.Uvarint(packed)
	switch {
	case n <= 0 || n > 1 && packed[n-1] == 0:
		return nil, 0, nil, errors.New("no number of items")
	case items < 2 || items > wire.MaxItems:
		return nil, 0, nil, fmt.Errorf("%d items", items)
	case uint64(len(packed)) < items*idspace.Size:
		return nil, 0, nil, fmt.Errorf("%d bytes for %d items", len(packed), items)
	}
	l = make(list, items)
	kinds, rest := packed[n:n+kindBytes(len(l))], packed[n+kindBytes(len(l)):]
	if pad := kinds[len(kinds)-1] << ((len(l)-1)%8 + 1); pad != 0 {
		return nil, 0, nil, errors.New("more kinds than items")
	}
	for i := range l {
		l[i].leaf = kinds[i/8]&(0x80>>(i%8)) == 0
		if i > 0 && !(l[i-1].leaf && l[i].leaf) {
			joints++
		}
	}
	return l, joints, rest, nil
}

// readJoints reads the joints that are packed, and returns the rest.
func (l list) readJoints(rest []byte) []byte {
	for i := 1; i < len(l); i++ {
		if !l[i-1].leaf || !l[i].leaf {
			l[i].joint, rest = rest[0], rest[1:]
		}
	}
	return rest
}

// readItems reads the items, and checks that they are in order.
func (l list) readItems(rest []byte, key func(guid idspace.ID) idspace.ID) error {
	for i := range l {
		if l[i].what = idspace.ID(rest[i*idspace.Size:]); l[i].leaf {
			l[i].key = key(l[i].what)
		}
		switch {
		case i == 0:
		case l[i-1].leaf && l[i].leaf:
			var ok bool
			if l[i].joint, ok = fork(l[i-1].key, l[i].key); !ok {
				return errors.New("keys out of order")
			}
		case l[i].joint >= width:
			return fmt.Errorf("joint %d", l[i].joint)
		}
	}
	return nil
}
