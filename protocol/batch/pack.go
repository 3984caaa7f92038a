package batch

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// The packed (wire) format of a list is as follows (docs/protocol/README.md §4.7):
//
//	count   number of items, at least 2, as a uvarint
//	kinds   one bit per item, most significant first: 1 for a hash; zero-padded to a whole byte
//	joints  one byte for each pair of adjacent items that includes a hash: their branching bit
//	items   GUIDs and hashes, 20 bytes each
//
// The joint between two adjacent objects is omitted, because it follows from their keys. A batch of
// one has no lists.

// packer writes the first three sections of the packed list format: the item count, the kind bitmap
// and the joints (branching bits). The caller appends the items.
type packer struct {
	data      []byte
	kinds     int // offset of the kind bitmap in data
	added     int
	afterLeaf bool
}

// newPacker starts a packed list with the given number of items at the end of b.
func newPacker(b []byte, items int) packer {
	b = binary.AppendUvarint(b, uint64(items))
	return packer{data: append(b, make([]byte, kindBytes(items))...), kinds: len(b)}
}

// add records in the kind bitmap whether the next item is an object (leaf) or a hash. It also
// writes the item's joint, unless the item is the first or both it and the previous item are
// objects.
func (p *packer) add(leaf bool, joint uint8) {
	if !leaf {
		p.data[p.kinds+p.added/8] |= 0x80 >> (p.added % 8)
	}
	if p.added > 0 && !(p.afterLeaf && leaf) {
		p.data = append(p.data, joint)
	}
	p.added, p.afterLeaf = p.added+1, leaf
}

// appendTo appends the packed form of l to b.
func (l list) appendTo(b []byte) []byte {
	p := newPacker(b, len(l))
	for i := range l {
		p.add(l[i].leaf, l[i].joint)
	}
	b = p.data
	for i := range l {
		b = append(b, l[i].value[:]...)
	}
	return b
}

// packedSize returns an upper bound on the size of the packed list in bytes.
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

// read decodes a packed list. It does not verify the hashes.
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

// readKinds decodes the item count and the kind bitmap, and returns the number of joint bytes that
// follow. It checks the count against len(packed) before allocating, so a forged count cannot cause
// a large allocation.
func readKinds(packed []byte) (l list, joints int, rest []byte, err error) {
	items, n := binary.Uvarint(packed)
	switch {
	case n <= 0 || (n > 1 && packed[n-1] == 0):
		return nil, 0, nil, errors.New("malformed item count")
	case items < 2 || items > wire.MaxItems:
		return nil, 0, nil, fmt.Errorf("item count %d out of range", items)
	case uint64(len(packed)) < items*idspace.Size:
		return nil, 0, nil, fmt.Errorf("%d bytes for %d items", len(packed), items)
	}
	l = make(list, items)
	kinds, rest := packed[n:n+kindBytes(len(l))], packed[n+kindBytes(len(l)):]
	if pad := kinds[len(kinds)-1] << ((len(l)-1)%8 + 1); pad != 0 {
		return nil, 0, nil, errors.New("nonzero padding in kind bitmap")
	}
	for i := range l {
		l[i].leaf = kinds[i/8]&(0x80>>(i%8)) == 0
		if i > 0 && !(l[i-1].leaf && l[i].leaf) {
			joints++
		}
	}
	return l, joints, rest, nil
}

// readJoints decodes into l the joints (branching bits) that are stored in the packed list, and
// returns the remaining bytes.
func (l list) readJoints(rest []byte) []byte {
	for i := 1; i < len(l); i++ {
		if !l[i-1].leaf || !l[i].leaf {
			l[i].joint, rest = rest[0], rest[1:]
		}
	}
	return rest
}

// readItems decodes the GUIDs and hashes into l and checks the key order. It computes the joint
// (branching bit) between two adjacent objects from their keys.
func (l list) readItems(rest []byte, key func(guid idspace.ID) idspace.ID) error {
	for i := range l {
		l[i].value = idspace.ID(rest[i*idspace.Size:])
		if l[i].leaf {
			l[i].key = key(l[i].value)
		}
		switch {
		case i == 0:
		case l[i-1].leaf && l[i].leaf:
			var ok bool
			l[i].joint, ok = firstDiff(l[i-1].key, l[i].key)
			if !ok {
				return errors.New("keys out of order")
			}
		case l[i].joint >= keyBits:
			return fmt.Errorf("joint %d out of range", l[i].joint)
		}
	}
	return nil
}
