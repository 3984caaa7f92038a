package batch_test

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// This file is a naive reference implementation that follows docs/protocol/README.md §4.7
// literally. It builds pointer-based tries and decodes lists recursively.

// refTrie is a node of a reference trie. It is a leaf if left is nil.
type refTrie struct {
	bit         int
	left, right *refTrie
	guid, key   idspace.ID
}

type object struct{ guid, key idspace.ID }

// newRefTrie builds the trie of objects, which may be in any order. It returns nil if two have the
// same key.
func newRefTrie(objects []object) *refTrie {
	if len(objects) == 1 {
		return &refTrie{guid: objects[0].guid, key: objects[0].key}
	}
	for b := range 160 {
		var zero, one []object
		for _, o := range objects {
			if o.key[b/8]>>(7-b%8)&1 == 0 {
				zero = append(zero, o)
			} else {
				one = append(one, o)
			}
		}
		if len(zero) > 0 && len(one) > 0 {
			t := &refTrie{bit: b, left: newRefTrie(zero), right: newRefTrie(one)}
			if t.left == nil || t.right == nil {
				return nil
			}
			return t
		}
	}
	return nil
}

// digits returns the bits of key as a string of '0' and '1'.
func digits(key idspace.ID) string {
	b := make([]byte, 160)
	for i := range b {
		b[i] = '0' + key[i/8]>>(7-i%8)&1
	}
	return string(b)
}

func refHash(parts ...[]byte) []byte {
	sum := sha256.Sum256(bytes.Join(parts, nil))
	return sum[:20]
}

func (t *refTrie) hash() []byte {
	if t.left == nil {
		return refHash([]byte{0}, t.key[:])
	}
	return refHash([]byte{1, byte(t.bit)}, t.left.hash(), t.right.hash())
}

func (t *refTrie) objects() []object {
	if t.left == nil {
		return []object{{t.guid, t.key}}
	}
	return append(t.left.objects(), t.right.objects()...)
}

// refItem is a list item. Its joint is the key bit at which the trie branches between the previous
// item and this one.
type refItem struct {
	guid  *idspace.ID // nil if the item is a subtree hash
	hash  []byte
	joint int
}

// prune returns the items that remain of t when only the objects that satisfy keep are kept.
func (t *refTrie) prune(keep func(guid idspace.ID) bool) []refItem {
	switch {
	case !slices.ContainsFunc(t.objects(), func(o object) bool { return keep(o.guid) }):
		return []refItem{{hash: t.hash()}}
	case t.left == nil:
		return []refItem{{guid: &t.guid}}
	}
	left, right := t.left.prune(keep), t.right.prune(keep)
	right[0].joint = t.bit
	return append(left, right...)
}

// refList returns the packed list of t pruned by keep, or nil if no object is kept.
func (t *refTrie) refList(keep func(guid idspace.ID) bool) []byte {
	items := t.prune(keep)
	if len(items) == 1 && items[0].guid == nil {
		return nil
	}
	return refPack(items)
}

func refPack(items []refItem) []byte {
	kinds := ""
	var joints, rest []byte
	for i, it := range items {
		if i > 0 && (it.guid == nil || items[i-1].guid == nil) {
			joints = append(joints, byte(it.joint))
		}
		if it.guid == nil {
			kinds, rest = kinds+"1", append(rest, it.hash...)
		} else {
			kinds, rest = kinds+"0", append(rest, it.guid[:]...)
		}
	}
	packed := binary.AppendUvarint(nil, uint64(len(items)))
	for len(kinds)%8 != 0 {
		kinds += "0"
	}
	for ; kinds != ""; kinds = kinds[8:] {
		var octet byte
		fmt.Sscanf(kinds[:8], "%b", &octet)
		packed = append(packed, octet)
	}
	return append(append(packed, joints...), rest...)
}

// refOpen decodes a packed list, and returns its root hash and its objects. It computes a root even
// for an invalid list, because a malicious server could sign that root.
func refOpen(packed []byte, count uint32, key func(guid idspace.ID) idspace.ID) (root []byte, objects []object, err error) {
	items, err := refRead(packed, key)
	if err != nil {
		return make([]byte, 20), nil, err
	}
	if !bytes.Equal(refPack(items), packed) {
		err = errors.New("non-canonical encoding")
	}
	for _, it := range items {
		if it.guid != nil {
			objects = append(objects, object{*it.guid, key(*it.guid)})
		}
	}
	switch whole := len(objects) == len(items); {
	case len(objects) == 0:
		err = errors.New("list has no objects")
	case count < 2:
		err = errors.New("a batch of one has no lists")
	case whole && uint32(len(items)) != count, uint32(len(items)) > count:
		err = errors.New("count mismatch")
	}
	root, bad := refFold(items, -1, key)
	return root, objects, errors.Join(err, bad)
}

func refRead(packed []byte, key func(guid idspace.ID) idspace.ID) (items []refItem, err error) {
	r := bytes.NewReader(packed)
	n, err := binary.ReadUvarint(r)
	if err != nil || n == 0 || n > 12288 {
		return nil, fmt.Errorf("%d items, %v", n, err)
	}
	next := func(size int) []byte {
		b := make([]byte, size)
		if got, _ := r.Read(b); got < size {
			err = errors.New("too short")
		}
		return b
	}
	kinds := ""
	for _, octet := range next((int(n) + 7) / 8) {
		kinds += fmt.Sprintf("%08b", octet)
	}
	items = make([]refItem, n)
	for i := range items {
		if i > 0 && (kinds[i] == '1' || kinds[i-1] == '1') {
			items[i].joint = int(next(1)[0])
		}
	}
	for i := range items {
		b := next(20)
		if kinds[i] == '1' {
			items[i].hash = b
			continue
		}
		guid := idspace.ID(b)
		items[i].guid = &guid
		if i > 0 && items[i-1].guid != nil {
			items[i].joint = firstDifference(key(*items[i-1].guid), key(guid))
		}
	}
	if r.Len() > 0 {
		err = errors.New("too long")
	}
	return items, err
}

// firstDifference returns the first bit in which a and b differ, or -1 unless a sorts before b.
func firstDifference(a, b idspace.ID) int {
	x, y := digits(a), digits(b)
	for i := range x {
		if x[i] != y[i] && x[i] == '0' {
			return i
		} else if x[i] != y[i] {
			return -1
		}
	}
	return -1
}

// refFold returns the root hash of the subtree formed by items. The argument above is the bit on
// which the subtree's parent branches. If the items do not form a valid trie, refFold returns an
// error but still computes the hash.
func refFold(items []refItem, above int, key func(guid idspace.ID) idspace.ID) (root []byte, err error) {
	if len(items) == 1 {
		if items[0].guid == nil {
			return items[0].hash, nil
		}
		k := key(*items[0].guid)
		return refHash([]byte{0}, k[:]), nil
	}
	middle := 1
	for i := 2; i < len(items); i++ {
		if items[i].joint <= items[middle].joint {
			middle = i
		}
	}
	b := items[middle].joint
	left, errLeft := refFold(items[:middle], b, key)
	right, errRight := refFold(items[middle:], b, key)
	root = refHash([]byte{1, byte(b)}, left, right)
	if b <= above || b >= 160 {
		return root, fmt.Errorf("node of bit %d below one of bit %d", b, above)
	}
	return root, errors.Join(errLeft, errRight, refCheckSplit(items, middle, key))
}

// refCheckSplit checks the trie node that splits items at middle. All keys must be equal before the
// node's branching bit. That bit must be 0 in items[:middle] and 1 in items[middle:].
func refCheckSplit(items []refItem, middle int, key func(guid idspace.ID) idspace.ID) error {
	b := items[middle].joint
	common := map[string]bool{}
	for i, it := range items {
		if it.guid == nil {
			continue
		}
		k := digits(key(*it.guid))
		common[k[:b]] = true
		if (k[b] == '0') != (i < middle) {
			return errors.New("key on the wrong side")
		}
	}
	if len(common) != 1 {
		return errors.New("keys are missing or differ before the joint")
	}
	return nil
}
