package batch

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Part is some objects of a batch, under some of their salts, with the proof that they are in it.
// It never changes.
type Part struct {
	key   keying
	of    commitment
	lists []list // by salt; nil where the part has nothing
}

// commitment is what a header says about the objects of a batch: for one object its guid, for more
// their count and the roots of the tries.
type commitment struct {
	guid  []byte
	count uint32
	roots []byte
}

// Leaf is an object under one salt.
type Leaf struct {
	Salt int
	GUID idspace.ID
	Key  idspace.ID // the salted key, under which it is published
}

// keying returns the key of an object for a salt.
type keying func(salt int, guid idspace.ID) idspace.ID

func salted(space idspace.Space, roots int) keying {
	return func(salt int, guid idspace.ID) idspace.ID { return space.Salted(guid, salt, roots) }
}

// Build makes a batch of objects that are published to so many roots each.
func Build(space idspace.Space, guids []idspace.ID, roots int) (*Part, error) {
	return build(salted(space, roots), guids, roots)
}

func build(key keying, guids []idspace.ID, roots int) (*Part, error) {
	if len(guids) == 0 || roots < 1 || roots > wire.MaxRoots {
		return nil, fmt.Errorf("batch of %d objects with %d roots", len(guids), roots)
	}
	p := &Part{key: key, of: commitment{count: uint32(len(guids))}, lists: make([]list, roots)}
	for salt := range p.lists {
		l, err := grow(func(guid idspace.ID) idspace.ID { return key(salt, guid) }, guids)
		if err != nil {
			return nil, err
		}
		root, err := l.fold()
		if err != nil {
			return nil, err
		}
		p.lists[salt], p.of.roots = l, append(p.of.roots, root[:]...)
	}
	if len(guids) == 1 {
		p.of = commitment{guid: bytes.Clone(guids[0][:])}
	}
	return p, nil
}

// grow makes the list of all objects.
func grow(key func(guid idspace.ID) idspace.ID, guids []idspace.ID) (list, error) {
	type place struct {
		head uint64 // the beginning of the key, which nearly always decides the order
		of   int
	}
	keys, order := make([]idspace.ID, len(guids)), make([]place, len(guids))
	for i, g := range guids {
		keys[i] = key(g)
		order[i] = place{binary.BigEndian.Uint64(keys[i][:]), i}
	}
	slices.SortFunc(order, func(a, b place) int {
		if a.head != b.head {
			return cmp.Compare(a.head, b.head)
		}
		return idspace.Compare(keys[a.of], keys[b.of])
	})
	l := make(list, len(guids))
	for i, at := range order {
		l[i] = item{leaf: true, what: guids[at.of], key: keys[at.of]}
		if i == 0 {
			continue
		}
		var ok bool
		if l[i].joint, ok = fork(l[i-1].key, l[i].key); !ok {
			return nil, fmt.Errorf("objects %v and %v have one key", l[i-1].what, l[i].what)
		}
	}
	return l, nil
}

// Open reads the lists that came with the header of several objects, and checks that they prove the
// objects. The caller has checked the signature of the header.
func Open(space idspace.Space, header *wire.BatchRecord, lists [][]byte) (*Part, error) {
	return open(salted(space, header.Salts()), header, lists)
}

func open(key keying, header *wire.BatchRecord, lists [][]byte) (*Part, error) {
	switch {
	case header.Objects() < 2:
		return nil, errors.New("lists for a batch of one")
	case len(lists) != header.Salts():
		return nil, fmt.Errorf("%d lists for %d salts", len(lists), header.Salts())
	}
	p := &Part{key: key, of: commitment{count: header.Count, roots: header.Roots}, lists: make([]list, len(lists))}
	some := false
	for salt, packed := range lists {
		if len(packed) == 0 {
			continue
		}
		l, err := read(packed, func(guid idspace.ID) idspace.ID { return key(salt, guid) })
		if err == nil {
			err = l.proves(header.Root(salt), header.Count)
		}
		if err != nil {
			return nil, fmt.Errorf("salt %d: %w", salt, err)
		}
		p.lists[salt], some = l, true
	}
	if !some {
		return nil, errors.New("a part of nothing")
	}
	return p, nil
}

// OpenSingle reads a list that proves a single object under a salt. It returns nil for a batch of
// one, whose header names the object.
func OpenSingle(space idspace.Space, header *wire.BatchRecord, salt int, list []byte) (*CompactList, error) {
	switch {
	case len(header.Guid) == idspace.Size && len(list) == 0:
		return nil, nil
	case len(header.Guid) > 0:
		return nil, errors.New("a proof for a batch of one")
	case salt < 0 || salt >= header.Salts():
		return nil, fmt.Errorf("proof under salt %d of %d", salt, header.Salts())
	}
	lists := make([][]byte, header.Salts())
	lists[salt] = list
	p, err := Open(space, header, lists)
	if err != nil {
		return nil, err
	}
	if n := p.Len(); n != 1 {
		return nil, fmt.Errorf("proof of %d objects, want one", n)
	}
	return p.Compact()[salt], nil
}

// Commit writes into a header which objects the batch has.
func (p *Part) Commit(header *wire.BatchRecord) {
	header.Guid, header.Count, header.Roots = bytes.Clone(p.of.guid), p.of.count, bytes.Clone(p.of.roots)
}

// Len is the number of leaves: an object counts for each salt.
func (p *Part) Len() (n int) {
	for range p.Leaves() {
		n++
	}
	return n
}

// Leaves lists the objects by salt, in the order of their keys.
func (p *Part) Leaves() iter.Seq[Leaf] {
	return func(yield func(Leaf) bool) {
		for salt, l := range p.lists {
			for i := range l {
				if l[i].leaf && !yield(Leaf{Salt: salt, GUID: l[i].what, Key: l[i].key}) {
					return
				}
			}
		}
	}
}
