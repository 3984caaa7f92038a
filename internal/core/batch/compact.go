package batch

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// CompactList is what a node keeps of a part under one salt: the packed list, and some hashes. It
// finds its objects and proves each of them without unpacking the list.
type CompactList struct {
	data  []byte // the packed list, unless names is set; then for each item the joint with the one before
	tops  []top  // the subtrees of at least minKept items, in the order of span.compare
	names *names // where the objects are, if another list has them; else nil
	key   keying
	items int32
	kinds uint8 // where the kinds of the items begin in data
	salt  uint8
}

// names finds the objects of a whole batch in the list of another salt, so that they are kept once.
type names struct {
	list  *CompactList // of the other salt
	order []uint16     // for each item its index there
}

// span is a subtree: its items from lo to hi, without hi.
type span struct{ lo, hi int32 }

func (s span) len() int { return int(s.hi - s.lo) }

// compare orders subtrees by their first item, and longer ones first.
func (s span) compare(o span) int { return cmp.Or(cmp.Compare(s.lo, o.lo), cmp.Compare(o.hi, s.hi)) }

// top is the node of a subtree.
type top struct {
	span
	node int32 // its top node is between this item and the one before
	hash hash
}

// minKept is from how many items on the hash of a subtree is kept. Smaller ones are hashed again
// for each proof.
const minKept = 16

// Compact returns the lists to keep, by salt; nil for a salt without objects.
func (p *Part) Compact() []*CompactList {
	lists := make([]*CompactList, len(p.lists))
	places := p.places()
	for salt, l := range p.lists {
		switch order := l.order(places); {
		case len(l) == 0:
		case salt > 0 && order != nil:
			lists[salt] = l.compact(p.key, salt, &names{lists[0], order})
		default:
			lists[salt] = l.compact(p.key, salt, nil)
		}
	}
	return lists
}

// places maps the objects to their index in the first list, if that list and another one have the
// whole batch; else it returns nil.
func (p *Part) places() map[idspace.ID]uint16 {
	if len(p.lists) < 2 || !slices.ContainsFunc(p.lists[1:], list.all) || !p.lists[0].all() {
		return nil
	}
	places := make(map[idspace.ID]uint16, len(p.lists[0]))
	for i, o := range p.lists[0] {
		places[o.what] = uint16(i)
	}
	return places
}

// all reports whether the list has several objects, and none was left out.
func (l list) all() bool { return 1 < len(l) && len(l) <= math.MaxUint16 && l.whole() }

// order returns for each object its index in another list, nil if that does not have all.
func (l list) order(places map[idspace.ID]uint16) []uint16 {
	if len(l) != len(places) {
		return nil
	}
	order := make([]uint16, len(l))
	for i := range l {
		at, ok := places[l[i].what]
		if !ok {
			return nil
		}
		order[i] = at
	}
	return order
}

func (l list) compact(key keying, salt int, names *names) *CompactList {
	r := &CompactList{names: names, key: key, items: int32(len(l)), salt: uint8(salt)}
	if names != nil {
		r.data = make([]byte, 0, len(l))
	} else {
		r.data = l.appendTo(make([]byte, 0, l.packedSize()+len(l)))
		_, n := binary.Uvarint(r.data)
		r.kinds = uint8(n)
	}
	end := make([]int32, len(l)) // of the subtree that begins with an item
	for i := range l {
		end[i] = int32(i + 1)
		r.data = append(r.data, l[i].joint)
	}
	l.climb(func(left, right int) {
		end[left] = end[right]
		if s := (span{int32(left), end[left]}); s.len() >= minKept {
			r.tops = append(r.tops, top{s, int32(right), l[right].node})
		}
	})
	slices.SortFunc(r.tops, func(a, b top) int { return a.compare(b.span) })
	r.tops = slices.Clone(r.tops) // without the room to grow
	return r
}

// Len is the number of items, objects and hashes.
func (r *CompactList) Len() int { return int(r.items) }

// Bytes estimates the memory that the list takes.
func (r *CompactList) Bytes() int {
	bytes := listSize + cap(r.data) + topSize*cap(r.tops)
	if r.names != nil {
		bytes += 2 * cap(r.names.order)
	}
	return bytes
}

// The memory that a CompactList takes without its slices, and that of a top.
const (
	listSize = 72
	topSize  = 12 + idspace.Size
)

// GUID returns the object at an index; it is not ok if there is a hash.
func (r *CompactList) GUID(i int) (guid idspace.ID, ok bool) {
	if r.names != nil {
		return r.names.list.GUID(int(r.names.order[i]))
	}
	at := len(r.data) - r.Len()*(1+idspace.Size) + i*idspace.Size
	return idspace.ID(r.data[at:]), r.data[int(r.kinds)+i/8]&(0x80>>(i%8)) == 0
}

func (r *CompactList) joint(i int32) uint8 { return r.data[len(r.data)-r.Len()+int(i)] }

// Prove returns the packed list that proves the objects at these indexes, which rise, and no
// others; nil for a batch of one. The cost depends on the size of the result, not of the whole
// list.
func (r *CompactList) Prove(places []int32) []byte {
	var room [2 * minKept]piece // the usual proof, of one object, fits on the stack
	pieces := r.cutAll(room[:0], places)
	if len(pieces) < 2 {
		return nil
	}
	head := newPacker(make([]byte, 0, 2+kindBytes(len(pieces))+len(pieces)*(1+idspace.Size)), len(pieces))
	for _, p := range pieces {
		head.add(p.leaf, r.joint(p.lo))
	}
	packed := head.data
	for _, p := range pieces {
		what := r.what(p)
		packed = append(packed, what[:]...)
	}
	return packed
}

// Subset returns the list of the objects at these indexes, which rise.
func (r *CompactList) Subset(places []int32) *CompactList {
	pieces := r.cutAll(nil, places)
	l := make(list, len(pieces))
	for i, p := range pieces {
		if l[i] = (item{what: r.what(p), joint: r.joint(p.lo), leaf: p.leaf}); p.leaf {
			l[i].key = r.key(int(r.salt), l[i].what)
		}
	}
	if len(l) > 1 {
		l.fold() // for the hashes: the list was checked when it came
	}
	return l.compact(r.key, int(r.salt), nil)
}

// Salt is the salt of the list.
func (r *CompactList) Salt() int { return int(r.salt) }

// piece is what becomes one item when a list is cut: an object that is kept, or a subtree of which
// only the hash is left.
type piece struct {
	span
	leaf bool
}

// cutAll returns the pieces that are left if only the objects at these indexes are kept. They are
// put into room, which must be empty, if they fit.
func (r *CompactList) cutAll(room []piece, places []int32) []piece {
	return r.cut(slices.Grow(room, min(2*len(places)+minKept, r.Len())), span{0, r.items}, places)
}

// cut appends the pieces of a subtree.
func (r *CompactList) cut(pieces []piece, s span, places []int32) []piece {
	switch {
	case len(places) == 0:
		return append(pieces, piece{span: s})
	case s.len() == 1:
		_, leaf := r.GUID(int(s.lo))
		return append(pieces, piece{s, leaf})
	}
	node := r.top(s).node
	right, _ := slices.BinarySearch(places, node)
	pieces = r.cut(pieces, span{s.lo, node}, places[:right])
	return r.cut(pieces, span{node, s.hi}, places[right:])
}

// what returns the GUID or the hash that stands for a piece.
func (r *CompactList) what(p piece) idspace.ID {
	if !p.leaf {
		return idspace.ID(r.hash(p.span))
	}
	guid, _ := r.GUID(int(p.lo))
	return guid
}

// top returns the top node of a subtree: it is before the item with the smallest joint. It has a
// hash if the subtree is large.
func (r *CompactList) top(s span) top {
	if s.len() >= minKept {
		at, _ := slices.BinarySearchFunc(r.tops, s, func(t top, s span) int { return t.compare(s) })
		return r.tops[at]
	}
	least := s.lo + 1
	for i := s.lo + 2; i < s.hi; i++ {
		if r.joint(i) < r.joint(least) {
			least = i
		}
	}
	return top{span: s, node: least}
}

// hash returns the hash of a subtree.
func (r *CompactList) hash(s span) hash {
	if s.len() == 1 {
		what, leaf := r.GUID(int(s.lo))
		if leaf {
			return hashLeaf(r.key(int(r.salt), what))
		}
		return hash(what)
	}
	top := r.top(s)
	if s.len() >= minKept {
		return top.hash
	}
	return hashNode(r.joint(top.node), r.hash(span{s.lo, top.node}), r.hash(span{top.node, s.hi}))
}
