package batch

import (
	"errors"
	"math/bits"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/keyrange"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A list can prove that it has all objects of its batch in a key range. The keys below a pruned
// subtree share a prefix with any object below its sibling, up to the bit on which their parent
// branches. The list is complete if no such prefix reaches into the range.

// A Selection is the part of a list that proves which objects a key range has.
type Selection struct {
	Indexes  []int32 // of the objects in the range, and of a few others that prove its bounds
	Inside   int     // number of objects in the range
	Complete bool    // the list has all objects of the batch in the range
}

// Select returns the selection for a range. It hashes only near the bounds of the range.
func (r *CompactList) Select(keys keyrange.Range) Selection {
	s := Selection{Complete: true}
	r.selectIn(&s, span{0, r.items}, keys)
	return s
}

func (r *CompactList) selectIn(s *Selection, sub span, keys keyrange.Range) {
	witness := sub.lo
	for witness < sub.hi && !r.isObject(witness) {
		witness++
	}
	if witness == sub.hi {
		s.Complete = false
		return
	}
	head, before := r.Head(int(witness)), len(s.Indexes)
	if sub.len() > 1 {
		node := r.rootOf(sub).node
		joint := int(r.joint(node))
		bit := uint64(1) << 63 >> joint
		r.selectChild(s, span{sub.lo, node}, keys, head&^bit, joint+1)
		r.selectChild(s, span{node, sub.hi}, keys, head|bit, joint+1)
	} else if keys.Has(head) {
		s.Inside++
	}
	if len(s.Indexes) == before {
		s.Indexes = append(s.Indexes, witness)
	}
}

// selectChild selects from a subtree whose keys share their first bits with head.
func (r *CompactList) selectChild(s *Selection, sub span, keys keyrange.Range, head uint64, bits int) {
	switch some, all := keys.HasPrefix(head, bits); {
	case all:
		for i := sub.lo; i < sub.hi; i++ {
			if r.isObject(i) {
				s.Indexes = append(s.Indexes, i)
				s.Inside++
			} else {
				s.Complete = false
			}
		}
	case some:
		r.selectIn(s, sub, keys)
	}
}

func (r *CompactList) isObject(i int32) bool {
	_, ok := r.GUID(int(i))
	return ok
}

// Head returns the head of the salted key of the object at index i.
func (r *CompactList) Head(i int) uint64 {
	guid, _ := r.GUID(i)
	return keyrange.Head(r.key(int(r.salt), guid))
}

// NumObjects returns the number of items that are objects.
func (r *CompactList) NumObjects() int {
	n := r.Len()
	if r.shared == nil {
		for _, kinds := range r.data[r.kinds:][:kindBytes(n)] {
			n -= bits.OnesCount8(kinds)
		}
	}
	return n
}

// Merge returns a list with the objects of r and o, which belong to the same trie.
func (r *CompactList) Merge(o *CompactList) *CompactList {
	l := merge(make(list, 0, r.Len()+o.Len()), r, o, span{0, r.items}, span{0, o.items})
	l.fold() // computes the hashes; both lists have been verified
	return l.compact(r.key, int(r.salt), nil)
}

// merge appends the items of a subtree that spans as in a, and bs in b.
func merge(l list, a, b *CompactList, as, bs span) list {
	if as.len() > 1 && bs.len() > 1 {
		aNode, bNode := a.rootOf(as).node, b.rootOf(bs).node
		l = merge(l, a, b, span{as.lo, aNode}, span{bs.lo, bNode})
		return merge(l, a, b, span{aNode, as.hi}, span{bNode, bs.hi})
	}
	if as.len() == 1 && !a.isObject(as.lo) {
		a, as = b, bs
	}
	for i := as.lo; i < as.hi; i++ {
		o := item{joint: a.joint(i)}
		o.value, o.leaf = a.GUID(int(i))
		if o.leaf {
			o.key = a.key(int(a.salt), o.value)
		}
		l = append(l, o)
	}
	return l
}

// OpenRange decodes a packed list of one of the header's salts, and verifies that it has all
// objects in a range. The caller must have verified the header's signature.
func OpenRange(space idspace.Space, header *wire.BatchRecord, salt int, packed []byte, keys keyrange.Range) (*CompactList, error) {
	lists := make([][]byte, header.Salts())
	lists[salt] = packed
	p, err := Open(space, header, lists)
	if err != nil {
		return nil, err
	}
	r := p.Compact()[salt]
	if !r.Select(keys).Complete {
		return nil, errors.New("list omits objects of its range")
	}
	return r, nil
}

// GUIDs returns the concatenated objects of a whole list. The caller must not modify the result.
func (r *CompactList) GUIDs() []byte {
	packed := r.Packed()
	return packed[len(packed)-r.Len()*idspace.Size:]
}

// Roots returns the root hashes for the header of a batch, given its whole list under salt 0.
func Roots(space idspace.Space, whole *CompactList, salts int) ([]byte, error) {
	first := whole.Root()
	roots := first[:]
	for salt := 1; salt < salts; salt++ {
		r, err := buildWhole(salted(space, salts), salt, whole.GUIDs())
		if err != nil {
			return nil, err
		}
		root := r.Root()
		roots = append(roots, root[:]...)
	}
	return roots, nil
}
