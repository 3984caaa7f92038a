package pointers

import (
	"fmt"
	"hash/maphash"
	"iter"
	"math/bits"
	"slices"
)

// table finds pointers by their objects. With a million pointers it takes 14 bytes for each; a Go
// map from hashes to pointers takes 38, where the rest of a pointer takes 50. It is a hash table
// of shelves. A shelf that grows too large is split, so that no insertion has to wait while the
// whole table is copied.
//
// The hashes are seeded, so that nobody can choose objects that collide. The order of the
// pointers never leaves this package.
type table struct {
	seed    maphash.Seed
	shelves []*shelf // by the first bits of hashes; neighbors may be the same shelf
	len     int
}

// shelf is a hash table with open addressing. A pointer is in the bucket of its hash, or if this
// was full, in the next one that had room.
//
// Invariant: no slot between the two is free.
type shelf struct {
	buckets []bucket
	len     int
	used    int // slots that have, or had, a pointer
	depth   int // how many first bits the hashes have in common
}

// bucket is some slots that are searched together: about one cache line.
type bucket struct {
	marks [bucketSize]uint8 // free, removed, or a byte of the hash, to skip others
	held  [bucketSize]*Pointer
}

const (
	free uint8 = iota
	removed
	least // the least mark of a pointer
)

const (
	bucketSize = 8
	shelfMost  = 1024 // a shelf with so many pointers is split
)

func newTable() table { return table{seed: maphash.MakeSeed(), shelves: []*shelf{newShelf(0, 0)}} }

// newShelf returns a shelf with room for somewhat more than so many pointers.
func newShelf(pointers, depth int) *shelf {
	return &shelf{buckets: make([]bucket, 5*pointers/3/bucketSize+1), depth: depth}
}

func (t *table) hash(key Key) uint64 { return maphash.Comparable(t.seed, key) }

// depth is how many first bits of a hash select the shelf.
func (t *table) depth() int { return bits.Len(uint(len(t.shelves) - 1)) }

func (t *table) shelf(hash uint64) *shelf { return t.shelves[hash>>(64-t.depth())] }

func markOf(hash uint64) uint8 { return max(uint8(hash>>32), least) }

// home is the bucket of a hash.
func (p *shelf) home(hash uint64) int {
	return int(uint64(uint32(hash)) * uint64(len(p.buckets)) >> 32)
}

// after is the next bucket: the first one after the last.
func (p *shelf) after(i int) int {
	if i++; i == len(p.buckets) {
		return 0
	}
	return i
}

// under lists the pointers of a key, which has this hash. It is short enough to be inlined, so that
// it allocates nothing.
func (t *table) under(hash uint64, key Key) iter.Seq[*Pointer] {
	return func(yield func(*Pointer) bool) { t.look(hash, &key, yield) }
}

func (t *table) look(hash uint64, key *Key, yield func(*Pointer) bool) {
	p, mark := t.shelf(hash), markOf(hash)
	for at := p.home(hash); ; at = p.after(at) {
		g := &p.buckets[at]
		for i, m := range g.marks {
			if m == free || m == mark && g.held[i].Key() == *key && !yield(g.held[i]) {
				return
			}
		}
	}
}

// first is one of these pointers, nil if there is none.
func (t *table) first(hash uint64, key Key) *Pointer {
	for p := range t.under(hash, key) {
		return p
	}
	return nil
}

// insert adds a pointer that is not in the table, by the hash of its key.
func (t *table) insert(hash uint64, o *Pointer) {
	p := t.shelf(hash)
	for 8*(p.used+1) > 7*bucketSize*len(p.buckets) {
		t.renew(p, hash)
		p = t.shelf(hash)
	}
	p.len++
	t.len++
	for at := p.home(hash); ; at = p.after(at) {
		g := &p.buckets[at]
		for i, m := range g.marks {
			if m >= least {
				continue
			}
			if m == free {
				p.used++
			}
			g.marks[i], g.held[i] = markOf(hash), o
			return
		}
	}
}

// remove takes out a pointer that is in the table.
func (t *table) remove(o *Pointer) {
	hash := t.hash(o.Key())
	p := t.shelf(hash)
	at := p.home(hash)
	for !slices.Contains(p.buckets[at].held[:], o) {
		at = p.after(at)
	}
	g := &p.buckets[at]
	i := slices.Index(g.held[:], o)
	g.marks[i], g.held[i] = removed, nil
	p.len--
	t.len--
	if len(p.buckets) > 2 && 4*p.len < bucketSize*len(p.buckets) {
		t.renew(p, hash)
	}
}

// renew rebuilds the shelf of a hash in the right size, or as two shelves if it has many
// pointers, unless most pointers have the same key.
func (t *table) renew(p *shelf, hash uint64) {
	type hashed struct {
		hash uint64
		*Pointer
	}
	// First all hashes: the keys are scattered in memory, and the processor can wait for several.
	old := make([]hashed, 0, p.len)
	for i := range p.buckets {
		for _, o := range p.buckets[i].held {
			if o != nil {
				old = append(old, hashed{t.hash(o.Key()), o})
			}
		}
	}
	if t.len -= p.len; p.len < shelfMost || p.len<<p.depth > 8*(t.len+p.len) {
		*p = *newShelf(3*p.len/2, p.depth) // room to grow: each time all keys are hashed again
	} else {
		t.split(p, hash)
	}
	for _, o := range old {
		t.insert(o.hash, o.Pointer)
	}
}

// split replaces a shelf by two empty ones.
func (t *table) split(p *shelf, hash uint64) {
	if p.depth == t.depth() {
		shelves := make([]*shelf, 0, 2*len(t.shelves))
		for _, o := range t.shelves {
			shelves = append(shelves, o, o)
		}
		t.shelves = shelves
	}
	half := 1 << (t.depth() - p.depth - 1)
	first := int(hash>>(64-t.depth())) &^ (2*half - 1)
	left, right := newShelf(p.len/2, p.depth+1), newShelf(p.len/2, p.depth+1)
	for i := range half {
		t.shelves[first+i], t.shelves[first+half+i] = left, right
	}
}

// check verifies that each pointer is found, and what is counted.
func (t *table) check() error {
	all := 0
	for i, p := range t.shelves {
		if i > 0 && p == t.shelves[i-1] {
			continue
		}
		held, used := 0, 0
		for j := range p.buckets {
			for at, o := range p.buckets[j].held {
				if p.buckets[j].marks[at] != free {
					used++
				}
				if o == nil {
					continue
				}
				held++
				if t.shelf(t.hash(o.Key())) != p || !slices.Contains(slices.Collect(t.under(t.hash(o.Key()), o.Key())), o) {
					return fmt.Errorf("pointers: %v is not found", o)
				}
			}
		}
		if all += held; held != p.len || used != p.used || used == bucketSize*len(p.buckets) {
			return fmt.Errorf("pointers: a shelf of %d pointers on %d places, counted %d on %d", held, used, p.len, p.used)
		}
	}
	if all != t.len {
		return fmt.Errorf("pointers: %d on all shelves, counted %d", all, t.len)
	}
	return nil
}
