package batch

import (
	"errors"
	"fmt"
	"math/bits"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// hash is the hash of a trie leaf or inner node.
type hash [idspace.Size]byte

// list is a pruned Merkle trie in flattened form. Its items, in key order, are the remaining
// objects and one hash for each subtree whose objects were all pruned. Each inner node lies between
// two adjacent items, so no child pointers are needed.
//
// Invariant after a successful fold: a subtree without objects is a single item.
type list []item

// item is an element of a list: an object, or the hash of a pruned subtree.
type item struct {
	value idspace.ID // the object's GUID, or the subtree's hash
	key   idspace.ID // the object's salted key
	node  hash       // hash of the inner node between the previous item and this one
	joint uint8      // index of the key bit on which that inner node branches
	leaf  bool       // true for an object
}

// hash returns the trie hash of the item.
func (o *item) hash() hash {
	if o.leaf {
		return hashLeaf(o.key)
	}
	return hash(o.value)
}

// keyBits is the length of a key in bits, and so the maximum depth of a trie.
const keyBits = 8 * idspace.Size

// firstDiff returns the index of the first bit in which two keys differ. ok is false unless before
// sorts strictly before after.
func firstDiff(before, after idspace.ID) (joint uint8, ok bool) {
	for i := range before {
		if x := before[i] ^ after[i]; x != 0 {
			return uint8(8*i + bits.LeadingZeros8(x)), before[i] < after[i]
		}
	}
	return 0, false
}

func bit(key idspace.ID, n uint8) byte { return key[n>>3] >> (7 - n&7) & 1 }

func hashLeaf(key idspace.ID) hash {
	var b [1 + idspace.Size]byte
	copy(b[1:], key[:])
	return hash(idspace.Hash(b[:]))
}

func hashNode(joint uint8, left, right hash) hash {
	var b [2 + 2*idspace.Size]byte
	b[0], b[1] = 1, joint
	copy(b[2:], left[:])
	copy(b[2+idspace.Size:], right[:])
	return hash(idspace.Hash(b[:]))
}

// postOrder calls join for each inner node of the trie, children first. The arguments are the
// indexes of the first items of the node's left and right subtrees. The stack needs at most
// keyBits+1 entries, because their branching bits (joints) are strictly increasing.
func (l list) postOrder(join func(left, right int)) {
	var stack [keyBits + 1]int
	n := 0
	for i := range l {
		stack[n] = i
		n++
		next := -1
		if i+1 < len(l) {
			next = int(l[i+1].joint)
		}
		for ; n > 1 && int(l[stack[n-1]].joint) >= next; n-- {
			join(stack[n-2], stack[n-1])
		}
	}
}

// subtree summarizes a subtree during fold.
type subtree struct {
	hash hash
	// anyLeaf is the index of any object in the subtree, or -1 if there is none. One object can stand
	// for all, because their keys are equal up to the bit joint.
	anyLeaf int32
	joint   uint8 // branching bit of its root node; keyBits for a single item
}

// fold verifies that l is a well-formed trie, fills in the hashes of its inner nodes, and returns
// the root hash.
func (l list) fold() (root hash, err error) {
	// from[i] is the largest subtree folded so far that starts at item i.
	from := make([]subtree, len(l))
	for i := range l {
		from[i] = subtree{l[i].hash(), -1, keyBits}
		if l[i].leaf {
			from[i].anyLeaf = int32(i)
		}
	}
	l.postOrder(func(left, right int) {
		joint, a, b := l[right].joint, &from[left], &from[right]
		if err != nil {
			return
		}
		err = l.checkNode(joint, a, b)
		if err != nil {
			return
		}
		l[right].node = hashNode(joint, a.hash, b.hash)
		*a = subtree{l[right].node, max(a.anyLeaf, b.anyLeaf), joint}
	})
	if err == nil && from[0].anyLeaf < 0 {
		err = errors.New("list has no objects")
	}
	return from[0].hash, err
}

// checkNode verifies that an inner node that branches on bit joint is a valid parent of the two
// subtrees.
func (l list) checkNode(joint uint8, left, right *subtree) error {
	switch {
	case joint >= left.joint || joint >= right.joint:
		return fmt.Errorf("two nested nodes branch on bit %d", joint)
	case left.anyLeaf < 0 && right.anyLeaf < 0:
		return errors.New("sibling hashes are not merged")
	case left.anyLeaf >= 0 && bit(l[left.anyLeaf].key, joint) != 0, right.anyLeaf >= 0 && bit(l[right.anyLeaf].key, joint) != 1:
		return fmt.Errorf("key on the wrong side of bit %d", joint)
	case left.anyLeaf >= 0 && right.anyLeaf >= 0:
		if first, _ := firstDiff(l[left.anyLeaf].key, l[right.anyLeaf].key); first != joint {
			return fmt.Errorf("keys differ in bit %d, but their node branches on bit %d", first, joint)
		}
	}
	return nil
}

// verify checks that l is consistent with the root hash and object count in a header.
func (l list) verify(root [idspace.Size]byte, count uint32) error {
	if n := uint64(len(l)); n > uint64(count) || (n < uint64(count) && l.whole()) {
		return fmt.Errorf("list has %d items, but the batch has %d objects", n, count)
	}
	got, err := l.fold()
	if err == nil && got != root {
		err = errors.New("root hash mismatch")
	}
	return err
}

// whole reports whether l contains all objects of its batch, with no pruned subtrees.
func (l list) whole() bool {
	for i := range l {
		if !l[i].leaf {
			return false
		}
	}
	return true
}
