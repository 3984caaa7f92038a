package hostile

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Band is the set of colluding malicious nodes in an overlay.
type Band struct {
	Kinds  Kinds
	Space  idspace.Space
	Record func(idspace.ID) *wire.SignedRecord // returns a live node's record, or nil

	members     []idspace.ID // live malicious nodes, sorted
	victims     []idspace.ID // live honest nodes, sorted
	coords      map[idspace.ID][]byte
	accomplices map[idspace.ID]*wire.FoundReplica // a malicious server of each object that has one
	seq         uint64
	tries       map[trieID]*batch.CompactList
	offers      map[uint64]*wire.OfferedRange // those whose slices will omit objects, by ID
}

// Add notes that a node has started.
func (b *Band) Add(id idspace.ID, hostile bool) {
	side := b.side(hostile)
	if at, known := slices.BinarySearchFunc(*side, id, idspace.Compare); !known {
		*side = slices.Insert(*side, at, id)
	}
}

// Remove notes that a node has stopped.
func (b *Band) Remove(id idspace.ID) {
	for _, side := range []*[]idspace.ID{&b.members, &b.victims} {
		if at, known := slices.BinarySearchFunc(*side, id, idspace.Compare); known {
			*side = slices.Delete(*side, at, at+1)
		}
	}
}

func (b *Band) side(hostile bool) *[]idspace.ID {
	if hostile {
		return &b.members
	}
	return &b.victims
}

// Has reports whether a node is malicious.
func (b *Band) Has(id idspace.ID) bool {
	_, has := slices.BinarySearchFunc(b.members, id, idspace.Compare)
	return has
}

// isOutsider reports whether r is not the record of a malicious node.
func (b *Band) isOutsider(r *wire.SignedRecord) bool {
	node, err := r.Node()
	return err != nil || !b.Has(node.ID())
}

// around returns up to n nodes of the sorted ring that are adjacent to id, half on each side,
// excluding id itself.
func around(ring []idspace.ID, id idspace.ID, n int) (near []idspace.ID) {
	if len(ring) == 0 {
		return nil
	}
	at, _ := slices.BinarySearchFunc(ring, id, idspace.Compare)
	for step := -n / 2; step <= n/2; step++ {
		next := ring[((at+step)%len(ring)+len(ring))%len(ring)]
		if next != id && len(near) < n && !slices.Contains(near, next) {
			near = append(near, next)
		}
	}
	return near
}

// row returns up to n malicious nodes for each slot at one level of a node's neighbor map. They
// share exactly level digits with that node.
func (b *Band) row(of idspace.ID, level, n int) (ids []idspace.ID) {
	have := make([]int, b.Space.Radix())
	for _, id := range b.members {
		if b.Space.CommonPrefix(id, of) != level {
			continue
		}
		if d := b.Space.Digit(id, level); have[d] < n {
			have[d]++
			ids = append(ids, id)
		}
	}
	return ids
}

func (b *Band) records(ids []idspace.ID) (records []*wire.SignedRecord) {
	for _, id := range ids {
		if r := b.Record(id); r != nil {
			records = append(records, r)
		}
	}
	return records
}

func (b *Band) refs(ids []idspace.ID) (refs []byte) {
	for _, r := range b.records(ids) {
		node, err := r.Node()
		if err != nil {
			continue
		}
		refs = wire.AppendRef(refs, wire.RefTo(node.ID(), node.Generation))
	}
	return refs
}
