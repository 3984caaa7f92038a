package batch

import (
	"cmp"
	"encoding/binary"
	"math"
	"math/bits"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// CompactList is the stored form of a Part under one salt: the packed list plus cached hashes of
// its large subtrees. It can look up and prove any of its objects without unpacking the list.
type CompactList struct {
	// data is the packed list, followed by one byte per item for its joint: the key bit at which the
	// trie branches between the previous item and this one. If shared is set, data contains only the
	// joints.
	data   []byte
	cached []subtreeRoot // hashes of the large subtrees, sorted by span.compare
	shared *sharedGUIDs  // set if the GUIDs are stored in another salt's list
	key    keyFunc
	items  int32
	kinds  uint8 // offset in data of the bitmap that tells hashes from objects
	salt   uint8
}

// sharedGUIDs saves memory for a complete batch, whose lists contain the same GUIDs under every
// salt. One list stores the GUIDs, and the others refer to it.
type sharedGUIDs struct {
	list  *CompactList // the list that stores the GUIDs
	order []uint16     // for each item, its index in that list
}

// span identifies a subtree by its half-open range of items, [lo, hi).
type span struct{ lo, hi int32 }

func (s span) len() int { return int(s.hi - s.lo) }

// compare orders subtrees by their first item, and then by decreasing length.
func (s span) compare(o span) int { return cmp.Or(cmp.Compare(s.lo, o.lo), cmp.Compare(o.hi, s.hi)) }

// subtreeRoot describes the root node of a subtree.
type subtreeRoot struct {
	span
	node int32 // the root node lies between items node-1 and node
	hash hash
}

// minCachedItems is the number of items that a subtree needs for its hash to be cached. Smaller
// subtrees are rehashed for each proof.
const minCachedItems = 8

func (s span) isCached() bool { return s.len() >= minCachedItems }

// Compact returns the stored form of p, indexed by salt. An element is nil if p has no objects
// under that salt.
func (p *Part) Compact() []*CompactList {
	lists := make([]*CompactList, len(p.lists))
	indexes := p.guidIndexes()
	for salt, l := range p.lists {
		switch order := l.order(indexes); {
		case len(l) == 0:
		case salt > 0 && order != nil:
			lists[salt] = l.compact(p.key, salt, &sharedGUIDs{lists[0], order})
		default:
			lists[salt] = l.compact(p.key, salt, nil)
		}
	}
	return lists
}

// guidIndexes maps each GUID to its index in the list of salt 0. It returns nil unless that list
// and at least one other contain the whole batch, because only then can GUIDs be shared.
func (p *Part) guidIndexes() map[idspace.ID]uint16 {
	if len(p.lists) < 2 || !slices.ContainsFunc(p.lists[1:], list.shareable) || !p.lists[0].shareable() {
		return nil
	}
	indexes := make(map[idspace.ID]uint16, len(p.lists[0]))
	for i, o := range p.lists[0] {
		indexes[o.value] = uint16(i)
	}
	return indexes
}

// shareable reports whether l can share its GUIDs with another salt's list. For that, l must
// contain a whole batch of several objects, and its indexes must fit in a uint16.
func (l list) shareable() bool { return 1 < len(l) && len(l) <= math.MaxUint16 && l.whole() }

// order looks up each object of l in indexes, and returns the results in list order. It returns nil
// unless l and indexes contain the same objects.
func (l list) order(indexes map[idspace.ID]uint16) []uint16 {
	if len(l) != len(indexes) {
		return nil
	}
	order := make([]uint16, len(l))
	for i := range l {
		at, ok := indexes[l[i].value]
		if !ok {
			return nil
		}
		order[i] = at
	}
	return order
}

func (l list) compact(key keyFunc, salt int, shared *sharedGUIDs) *CompactList {
	r := &CompactList{shared: shared, key: key, items: int32(len(l)), salt: uint8(salt)}
	if shared != nil {
		r.data = make([]byte, 0, len(l))
	} else {
		r.data = l.appendTo(make([]byte, 0, l.packedSize()+len(l)))
		_, n := binary.Uvarint(r.data)
		r.kinds = uint8(n)
	}
	// end[i] is the end of the largest subtree found so far that starts at item i.
	end := make([]int32, len(l))
	for i := range l {
		end[i] = int32(i + 1)
		r.data = append(r.data, l[i].joint)
	}
	l.postOrder(func(left, right int) {
		end[left] = end[right]
		if s := (span{int32(left), end[left]}); s.isCached() {
			r.cached = append(r.cached, subtreeRoot{s, int32(right), l[right].node})
		}
	})
	r.sortCached()
	return r
}

// sortCached brings the cached hashes into their final order.
func (r *CompactList) sortCached() {
	slices.SortFunc(r.cached, func(a, b subtreeRoot) int { return a.compare(b.span) })
	r.cached = slices.Clone(r.cached) // release the spare capacity
}

// Len returns the number of items, counting both objects and subtree hashes.
func (r *CompactList) Len() int { return int(r.items) }

// Bytes returns the approximate memory use of the list.
func (r *CompactList) Bytes() int {
	bytes := listSize + cap(r.data) + subtreeRootSize*cap(r.cached)
	if r.shared != nil {
		bytes += 2 * cap(r.shared.order)
	}
	return bytes
}

// Sizes in bytes, for estimating memory use. listSize excludes the contents of the list's slices.
const (
	listSize        = 8*bits.UintSize/8 + 8 // eight words, and the small fields
	subtreeRootSize = 12 + idspace.Size
)

// GUID returns the GUID of item i. ok is false if the item is a subtree hash.
func (r *CompactList) GUID(i int) (guid idspace.ID, ok bool) {
	if r.shared != nil {
		return r.shared.list.GUID(int(r.shared.order[i]))
	}
	at := len(r.data) - r.Len()*(1+idspace.Size) + i*idspace.Size
	return idspace.ID(r.data[at:]), r.data[int(r.kinds)+i/8]&(0x80>>(i%8)) == 0
}

func (r *CompactList) joint(i int32) uint8 { return r.data[len(r.data)-r.Len()+int(i)] }

// Prove returns a packed list that proves that the objects at the given ascending indexes belong to
// the batch. It returns nil for a single-object batch, which needs no proof. The cost depends on
// the size of the result, not on the size of r.
func (r *CompactList) Prove(indexes []int32) []byte {
	var buf [32]piece // a proof of one object usually fits, avoiding a heap allocation
	pieces := r.prune(buf[:0], indexes)
	if len(pieces) < 2 {
		return nil
	}
	head := newPacker(make([]byte, 0, 2+kindBytes(len(pieces))+len(pieces)*(1+idspace.Size)), len(pieces))
	for _, p := range pieces {
		head.add(p.leaf, r.joint(p.lo))
	}
	packed := head.data
	for _, p := range pieces {
		value := r.value(p)
		packed = append(packed, value[:]...)
	}
	return packed
}

// Subset returns a list that contains only the objects at the given ascending indexes.
func (r *CompactList) Subset(indexes []int32) *CompactList {
	pieces := r.prune(nil, indexes)
	l := make(list, len(pieces))
	for i, p := range pieces {
		l[i] = item{value: r.value(p), joint: r.joint(p.lo), leaf: p.leaf}
		if p.leaf {
			l[i].key = r.key(int(r.salt), l[i].value)
		}
	}
	if len(l) > 1 {
		// Only compute the hashes; the list was verified when it was received.
		l.fold()
	}
	return l.compact(r.key, int(r.salt), nil)
}

// Salt returns the salt to which the list belongs.
func (r *CompactList) Salt() int { return int(r.salt) }

// piece is one item of a pruned list: an object that is kept, or a subtree that is replaced by its
// hash.
type piece struct {
	span
	leaf bool
}

// prune returns the items of the list that keeps only the objects at the given indexes. The result
// is stored in buf if it fits; buf must be empty.
func (r *CompactList) prune(buf []piece, indexes []int32) []piece {
	return r.pruneSubtree(slices.Grow(buf, min(2*len(indexes)+minCachedItems, r.Len())), span{0, r.items}, indexes)
}

// pruneSubtree appends the pieces of subtree s; indexes are the kept objects within s.
func (r *CompactList) pruneSubtree(pieces []piece, s span, indexes []int32) []piece {
	switch {
	case len(indexes) == 0:
		return append(pieces, piece{span: s})
	case s.len() == 1:
		_, leaf := r.GUID(int(s.lo))
		return append(pieces, piece{s, leaf})
	}
	node := r.rootOf(s).node
	right, _ := slices.BinarySearch(indexes, node)
	pieces = r.pruneSubtree(pieces, span{s.lo, node}, indexes[:right])
	return r.pruneSubtree(pieces, span{node, s.hi}, indexes[right:])
}

// value returns the GUID or subtree hash that represents p in a list.
func (r *CompactList) value(p piece) idspace.ID {
	if !p.leaf {
		return idspace.ID(r.hash(p.span))
	}
	guid, _ := r.GUID(int(p.lo))
	return guid
}

// rootOf returns the root node of subtree s. The root is the inner node that branches on the
// earliest key bit, that is, has the smallest joint. The hash field is set only for cached
// subtrees.
func (r *CompactList) rootOf(s span) subtreeRoot {
	if s.isCached() {
		at, _ := slices.BinarySearchFunc(r.cached, s, func(t subtreeRoot, s span) int { return t.compare(s) })
		return r.cached[at]
	}
	least := s.lo + 1
	for i := s.lo + 2; i < s.hi; i++ {
		if r.joint(i) < r.joint(least) {
			least = i
		}
	}
	return subtreeRoot{span: s, node: least}
}

// hash returns the hash of subtree s, from the cache if possible.
func (r *CompactList) hash(s span) hash {
	if s.len() == 1 {
		value, leaf := r.GUID(int(s.lo))
		if leaf {
			return hashLeaf(r.key(int(r.salt), value))
		}
		return hash(value)
	}
	root := r.rootOf(s)
	if s.isCached() {
		return root.hash
	}
	return hashNode(r.joint(root.node), r.hash(span{s.lo, root.node}), r.hash(span{root.node, s.hi}))
}
