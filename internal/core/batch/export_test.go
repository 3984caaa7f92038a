package batch

import (
	"fmt"
	"strings"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Own are keys that a test chooses: those of a salted hash lie too evenly for a deep trie.
func own(_ int, guid idspace.ID) idspace.ID { return guid }

// BuildOwn is Build with the objects' own identifiers for keys.
func BuildOwn(guids []idspace.ID, roots int) (*Part, error) { return build(own, guids, roots) }

// OpenOwn is Open for what BuildOwn built.
func OpenOwn(header *wire.BatchRecord, lists [][]byte) (*Part, error) {
	return open(own, header, lists)
}

// Trie prints a list with the keys and hashes that do not travel.
func (p *Part) Trie(salt int) string {
	var b strings.Builder
	for i, it := range p.lists[salt] {
		if i > 0 {
			fmt.Fprintf(&b, "joint %3d   node %x\n", it.joint, it.node)
		}
		if it.leaf {
			fmt.Fprintf(&b, "guid %v   key %v   hash %x\n", it.what, it.key, it.hash())
		} else {
			fmt.Fprintf(&b, "hash %x\n", it.hash())
		}
	}
	return b.String()
}

// Split is what comes to each of so many next hops: of says to which an object goes on, and is
// asked once for each leaf, in their order.
func (p *Part) Split(hops int, of func(Leaf) int) []*Part {
	parts := make([]*Part, hops)
	for i := range parts {
		parts[i] = &Part{key: p.key, of: p.of, lists: make([]list, len(p.lists))}
	}
	for salt, run := range p.Compact() {
		if run == nil {
			continue
		}
		key := func(guid idspace.ID) idspace.ID { return p.key(salt, guid) }
		places := make([][]int32, hops)
		for i := range int32(run.Len()) {
			if guid, ok := run.GUID(int(i)); ok {
				if to := of(Leaf{salt, guid, key(guid)}); 0 <= to && to < hops {
					places[to] = append(places[to], i)
				}
			}
		}
		for to, places := range places {
			if len(places) > 0 {
				parts[to].lists[salt] = p.sent(salt, run.Prove(places), key)
			}
		}
	}
	return parts
}

// sent is a list as it comes to a next hop: of a batch of one there is none, and the header says
// what it would.
func (p *Part) sent(salt int, packed []byte, key func(idspace.ID) idspace.ID) list {
	if p.of.guid != nil {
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

// Cut is what comes to whom only what keep names goes on to.
func (p *Part) Cut(keep func(Leaf) bool) *Part {
	return p.Split(1, func(l Leaf) int {
		if keep(l) {
			return 0
		}
		return -1
	})[0]
}

// Lists are what travels of the part beside its header, one for each salt; none of a batch of one.
func (p *Part) Lists() [][]byte {
	if p.of.guid != nil {
		return nil
	}
	packed := make([][]byte, len(p.lists))
	for salt, run := range p.Compact() {
		if run != nil {
			packed[salt] = run.List()
		}
	}
	return packed
}

// ProveOne is the packed list that proves the object at an index and no other.
func (r *CompactList) ProveOne(i int) []byte { return r.Prove([]int32{int32(i)}) }

// List is what travels of all that is in the run.
func (r *CompactList) List() []byte {
	var places []int32
	for i := range r.Len() {
		if _, ok := r.GUID(i); ok {
			places = append(places, int32(i))
		}
	}
	return r.Prove(places)
}

// All is everything that a run keeps, however it does.
func (r *CompactList) All() any {
	items := make(list, r.Len())
	for i := range items {
		what, leaf := r.GUID(i)
		items[i] = item{what: what, joint: r.joint(int32(i)), leaf: leaf}
	}
	return struct {
		items list
		tops  []top
		salt  uint8
	}{items, r.tops, r.salt}
}
