package batch

import (
	"errors"
	"fmt"
	"math"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// OpenGUIDs builds the whole list of one of the header's salts from the concatenated objects of the
// batch, in any order, and verifies it. The caller must have verified the header's signature.
func OpenGUIDs(space idspace.Space, header *wire.BatchRecord, salt int, guids []byte) (*CompactList, error) {
	return NewOpener(space, header, salt, guids).Finish()
}

// An Opener does the work of OpenGUIDs in steps.
type Opener struct {
	builder wholeBuilder
	root    hash
}

// NewOpener returns an Opener for the arguments of OpenGUIDs. It retains guids.
func NewOpener(space idspace.Space, header *wire.BatchRecord, salt int, guids []byte) *Opener {
	if header.Count < 2 || int64(len(guids)) != int64(header.Count)*idspace.Size {
		return &Opener{builder: wholeBuilder{err: fmt.Errorf("%d bytes for %d objects", len(guids), header.Count)}}
	}
	return &Opener{newWholeBuilder(salted(space, header.Salts()), salt, guids), header.Root(salt)}
}

// Step processes up to n objects, and reports whether work remains. Each is processed twice.
func (o *Opener) Step(n int) (more bool) { return o.builder.step(n) }

// Finish does any remaining work, and returns the verified list.
func (o *Opener) Finish() (*CompactList, error) {
	r, err := o.builder.finish()
	if err == nil && r.Root() != o.root {
		return nil, errors.New("root hash mismatch")
	}
	return r, err
}

// buildWhole returns the whole list of concatenated objects.
func buildWhole(key keyFunc, salt int, guids []byte) (*CompactList, error) {
	b := newWholeBuilder(key, salt, guids)
	return b.finish()
}

// A wholeBuilder computes the keys of concatenated objects, sorts them, and hashes their trie. It
// writes the stored form directly, with a fifth of the temporary memory that Build needs.
type wholeBuilder struct {
	list   *CompactList
	guids  []byte
	keys   []idspace.ID  // of the first guids
	order  []int32       // indexes of keys, by ascending key
	hashed int32         // number of leaves
	open   []subtreeRoot // the subtrees whose right siblings are not complete
	err    error
}

func newWholeBuilder(key keyFunc, salt int, guids []byte) wholeBuilder {
	n := len(guids) / idspace.Size
	return wholeBuilder{list: startWhole(key, salt, n), guids: guids, keys: make([]idspace.ID, 0, n)}
}

func (b *wholeBuilder) step(n int) (more bool) {
	for ; b.err == nil && b.hashed < b.list.items; n-- {
		switch {
		case n <= 0:
			return true
		case len(b.keys) < b.list.Len():
			guid := idspace.ID(b.guids[len(b.keys)*idspace.Size:])
			b.keys = append(b.keys, b.list.key(b.list.Salt(), guid))
		case b.order == nil:
			b.err = b.writeSorted()
		default:
			b.hashNext()
		}
	}
	return false
}

// writeSorted writes the objects in key order, and then their joints.
func (b *wholeBuilder) writeSorted() error {
	r := b.list
	b.order = sortedOrder(b.keys)
	for _, at := range b.order {
		r.data = append(r.data, b.guids[at*idspace.Size:][:idspace.Size]...)
	}
	r.data = append(r.data, 0)
	for i, at := range b.order[1:] {
		joint, ok := firstDiff(b.keys[b.order[i]], b.keys[at])
		if !ok {
			return fmt.Errorf("two objects have the key %v", b.keys[at])
		}
		r.data = append(r.data, joint)
	}
	return nil
}

// hashNext hashes the next leaf, and the subtrees that it completes.
func (b *wholeBuilder) hashNext() {
	r, i, open := b.list, b.hashed, b.open
	t := subtreeRoot{span: span{i, i + 1}, hash: hashLeaf(b.keys[b.order[i]])}
	for ; len(open) > 0 && (t.hi == r.items || r.joint(t.lo) > r.joint(t.hi)); open = open[:len(open)-1] {
		left := open[len(open)-1]
		t = subtreeRoot{span{left.lo, t.hi}, t.lo, hashNode(r.joint(t.lo), left.hash, t.hash)}
		if t.isCached() {
			r.cached = append(r.cached, t)
		}
	}
	b.open = append(open, t)
	b.hashed++
}

func (b *wholeBuilder) finish() (*CompactList, error) {
	b.step(math.MaxInt)
	if b.err != nil {
		return nil, b.err
	}
	b.list.sortCached()
	return b.list, nil
}
