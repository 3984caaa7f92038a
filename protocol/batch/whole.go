package batch

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// This file deals with whole lists: those that contain every object of a batch with one salt.

// BuildWhole returns the whole list of at least two distinct objects.
func BuildWhole(space idspace.Space, guids []idspace.ID) (*CompactList, error) {
	if len(guids) < 2 || len(guids) > wire.MaxItems {
		return nil, fmt.Errorf("list of %d objects, want 2 to %d", len(guids), wire.MaxItems)
	}
	return buildWhole(salted(space, 1), 0, wire.PackIDs(guids))
}

// startWhole returns a whole list of n objects, whose data still lacks the GUIDs and the joints.
func startWhole(key keyFunc, salt, n int) *CompactList {
	head := newPacker(make([]byte, 0, 2+kindBytes(n)+n*(1+idspace.Size)), n)
	return &CompactList{data: head.data, key: key, items: int32(n), kinds: uint8(head.kinds), salt: uint8(salt)}
}

// Root returns the root hash of the list's trie.
func (r *CompactList) Root() [idspace.Size]byte { return r.hash(span{0, r.items}) }

// Packed returns a whole list in its wire format. The caller must not modify the result.
func (r *CompactList) Packed() []byte { return r.data[:len(r.data)-r.Len()] }

// A persisted whole list includes its cached hashes, so that loading it needs no hashing:
//
//	1 byte    minCachedItems
//	2 bytes   the number of objects, n
//	20n bytes the GUIDs, in key order
//	n bytes   their joints
//	26 bytes  for each cached subtree: lo, hi and node (2 bytes each), and the hash
const persistedRootSize = 6 + idspace.Size

// AppendWhole appends the persisted form of a whole list to b.
func (r *CompactList) AppendWhole(b []byte) []byte {
	b = binary.BigEndian.AppendUint16(append(b, minCachedItems), uint16(r.items))
	b = append(b, r.data[len(r.data)-r.Len()*(1+idspace.Size):]...)
	for _, t := range r.cached {
		for _, n := range [...]int32{t.lo, t.hi, t.node} {
			b = binary.BigEndian.AppendUint16(b, uint16(n))
		}
		b = append(b, t.hash[:]...)
	}
	return b
}

// RestoreWhole is the inverse of AppendWhole. It trusts the hashes in b, so the caller must protect
// b with a checksum.
func RestoreWhole(space idspace.Space, b []byte) (*CompactList, error) {
	if len(b) < 3 {
		return nil, errors.New("list is truncated")
	}
	threshold, n := b[0], int(binary.BigEndian.Uint16(b[1:]))
	b, size := b[3:], n*(1+idspace.Size)
	if n < 2 || n > wire.MaxItems || len(b) < size || (len(b)-size)%persistedRootSize != 0 {
		return nil, fmt.Errorf("%d bytes for a list of %d objects", len(b), n)
	}
	if threshold != minCachedItems {
		return BuildWhole(space, wire.IDs(b[:n*idspace.Size]))
	}
	r := startWhole(salted(space, 1), 0, n)
	r.data = append(r.data, b[:size]...)
	r.cached = make([]subtreeRoot, (len(b)-size)/persistedRootSize)
	for i := range r.cached {
		t := b[size+i*persistedRootSize:]
		number := func(at int) int32 { return int32(binary.BigEndian.Uint16(t[at:])) }
		r.cached[i] = subtreeRoot{span{number(0), number(2)}, number(4), hash(t[6:])}
	}
	return r, nil
}
