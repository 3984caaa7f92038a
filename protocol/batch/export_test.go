package batch

import (
	"fmt"
	"strings"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// identityKey uses the GUID as the key, so that tests can choose the shape of a trie. Salted hashes
// are too uniform to produce deep tries.
func identityKey(_ int, guid idspace.ID) idspace.ID { return guid }

// BuildUnsalted is like Build, but uses each GUID as its own key.
func BuildUnsalted(guids []idspace.ID, roots int) (*Part, error) {
	return build(identityKey, guids, roots)
}

// OpenUnsalted is like Open, for batches from BuildUnsalted.
func OpenUnsalted(header *wire.BatchRecord, lists [][]byte) (*Part, error) {
	return open(identityKey, header, lists)
}

// Trie formats the list of one salt, including the keys and hashes that are not transmitted.
func (p *Part) Trie(salt int) string {
	var b strings.Builder
	for i, it := range p.lists[salt] {
		if i > 0 {
			fmt.Fprintf(&b, "joint %3d   node %x\n", it.joint, it.node)
		}
		if it.leaf {
			fmt.Fprintf(&b, "guid %v   key %v   hash %x\n", it.value, it.key, it.hash())
		} else {
			fmt.Fprintf(&b, "hash %x\n", it.hash())
		}
	}
	return b.String()
}

// Split divides p among the given number of next hops. hopOf is called once for each leaf, in
// order, and returns the index of its next hop; leaves with an out-of-range index are dropped.
func (p *Part) Split(hops int, hopOf func(Leaf) int) []*Part {
	parts := make([]*Part, hops)
	for i := range parts {
		parts[i] = &Part{key: p.key, commitment: p.commitment, lists: make([]list, len(p.lists))}
	}
	for salt, stored := range p.Compact() {
		if stored == nil {
			continue
		}
		key := func(guid idspace.ID) idspace.ID { return p.key(salt, guid) }
		indexes := make([][]int32, hops)
		for i := range int32(stored.Len()) {
			if guid, ok := stored.GUID(int(i)); ok {
				if to := hopOf(Leaf{salt, guid, key(guid)}); 0 <= to && to < hops {
					indexes[to] = append(indexes[to], i)
				}
			}
		}
		for to, indexes := range indexes {
			if len(indexes) > 0 {
				parts[to].lists[salt] = p.received(salt, stored.Prove(indexes), key)
			}
		}
	}
	return parts
}

// received returns a packed list as the next hop decodes it. A batch of one is sent without lists,
// so the original is returned.
func (p *Part) received(salt int, packed []byte, key func(idspace.ID) idspace.ID) list {
	if p.commitment.guid != nil {
		return p.lists[salt]
	}
	l, err := read(packed, key)
	if err == nil {
		_, err = l.fold()
	}
	if err != nil {
		panic(err)
	}
	return l
}

// Cut returns the part that a next hop receives if only the leaves that satisfy keep are forwarded.
func (p *Part) Cut(keep func(Leaf) bool) *Part {
	return p.Split(1, func(l Leaf) int {
		if keep(l) {
			return 0
		}
		return -1
	})[0]
}

// Lists returns the packed list for each salt, or nil for a batch of one.
func (p *Part) Lists() [][]byte {
	if p.commitment.guid != nil {
		return nil
	}
	packed := make([][]byte, len(p.lists))
	for salt, stored := range p.Compact() {
		if stored != nil {
			packed[salt] = stored.List()
		}
	}
	return packed
}

// ProveOne returns the packed list that proves only the object at index i.
func (r *CompactList) ProveOne(i int) []byte { return r.Prove([]int32{int32(i)}) }

// List returns the packed list that proves all objects in r.
func (r *CompactList) List() []byte {
	var indexes []int32
	for i := range r.Len() {
		if _, ok := r.GUID(i); ok {
			indexes = append(indexes, int32(i))
		}
	}
	return r.Prove(indexes)
}

// All returns the logical contents of r for comparison, regardless of whether it shares its GUIDs.
func (r *CompactList) All() any {
	items := make(list, r.Len())
	for i := range items {
		value, leaf := r.GUID(i)
		items[i] = item{value: value, joint: r.joint(int32(i)), leaf: leaf}
	}
	return struct {
		items list
		tops  []subtreeRoot
		salt  uint8
	}{items, r.cached, r.salt}
}
