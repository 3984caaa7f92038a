package pointers

import (
	"fmt"
	"hash/maphash"
	"iter"
	"math/bits"
	"slices"
)

// table is a hash table of pointers by key. It exists to save memory: with a million pointers, its
// overhead is 14 bytes per pointer, where a Go map's is 38. (A pointer itself takes 50 bytes.) It
// uses extendible hashing: a segment that grows too large is split, so no insertion ever has to
// copy the whole table.
//
// The hash function is randomly seeded, so an attacker cannot choose colliding keys. The resulting
// order of pointers is never visible outside this package.
type table struct {
	seed     maphash.Seed
	segments []*segment // directory, indexed by the top bits of the hash; entries may repeat
	len      int
}

// segment is a hash table with open addressing and linear probing. A pointer is stored in the home
// bucket of its hash or, if that was full, in the next bucket that had space.
//
// Invariant: there is no tagEmpty slot between a pointer's home bucket and its slot.
type segment struct {
	buckets []bucket
	len     int
	used    int // slots that are occupied or tagDeleted
	depth   int // number of top hash bits that all its keys share
}

// bucket is a group of slots that are probed together. It is about the size of a cache line.
type bucket struct {
	tags  [bucketSize]uint8 // tagEmpty, tagDeleted, or a hash byte that filters out most mismatches
	slots [bucketSize]*Pointer
}

const (
	tagEmpty uint8 = iota
	tagDeleted
	minTag // the smallest tag of an occupied slot
)

const (
	bucketSize    = 8
	maxSegmentLen = 1024 // pointer count at which a growing segment is split
)

func newTable() table { return table{seed: maphash.MakeSeed(), segments: []*segment{newSegment(0, 0)}} }

// newSegment returns an empty segment with capacity for somewhat more than the given number of
// pointers.
func newSegment(pointers, depth int) *segment {
	return &segment{buckets: make([]bucket, 5*pointers/3/bucketSize+1), depth: depth}
}

func (t *table) hash(key Key) uint64 { return maphash.Comparable(t.seed, key) }

// depth returns the number of top hash bits that index the directory.
func (t *table) depth() int { return bits.Len(uint(len(t.segments) - 1)) }

func (t *table) segment(hash uint64) *segment { return t.segments[hash>>(64-t.depth())] }

func tagOf(hash uint64) uint8 { return max(uint8(hash>>32), minTag) }

// home returns the index of the bucket at which probing for hash starts.
func (p *segment) home(hash uint64) int {
	return int(uint64(uint32(hash)) * uint64(len(p.buckets)) >> 32)
}

// after returns the index of the bucket that follows bucket i, wrapping around.
func (p *segment) after(i int) int {
	i++
	if i == len(p.buckets) {
		return 0
	}
	return i
}

// lookup iterates over the pointers for key, whose hash is given. It is kept short enough to be
// inlined, so that the iterator does not allocate.
func (t *table) lookup(hash uint64, key Key) iter.Seq[*Pointer] {
	return func(yield func(*Pointer) bool) { t.probe(hash, &key, yield) }
}

func (t *table) probe(hash uint64, key *Key, yield func(*Pointer) bool) {
	p, tag := t.segment(hash), tagOf(hash)
	for at := p.home(hash); ; at = p.after(at) {
		g := &p.buckets[at]
		for i, m := range g.tags {
			if m == tagEmpty {
				return
			}
			if m == tag && g.slots[i].Key() == *key && !yield(g.slots[i]) {
				return
			}
		}
	}
}

// first returns any one pointer for key, or nil.
func (t *table) first(hash uint64, key Key) *Pointer {
	for p := range t.lookup(hash, key) {
		return p
	}
	return nil
}

// insert adds o, which must not be in the table. hash is the hash of its key.
func (t *table) insert(hash uint64, o *Pointer) {
	p := t.segment(hash)
	for 8*(p.used+1) > 7*bucketSize*len(p.buckets) {
		t.rehash(p, hash)
		p = t.segment(hash)
	}
	p.len++
	t.len++
	for at := p.home(hash); ; at = p.after(at) {
		g := &p.buckets[at]
		for i, m := range g.tags {
			if m >= minTag {
				continue
			}
			if m == tagEmpty {
				p.used++
			}
			g.tags[i], g.slots[i] = tagOf(hash), o
			return
		}
	}
}

// remove deletes o, which must be in the table.
func (t *table) remove(o *Pointer) {
	hash := t.hash(o.Key())
	p := t.segment(hash)
	at := p.home(hash)
	for !slices.Contains(p.buckets[at].slots[:], o) {
		at = p.after(at)
	}
	g := &p.buckets[at]
	i := slices.Index(g.slots[:], o)
	g.tags[i], g.slots[i] = tagDeleted, nil
	p.len--
	t.len--
	if len(p.buckets) > 2 && 4*p.len < bucketSize*len(p.buckets) {
		t.rehash(p, hash)
	}
}

// rehash resizes segment p to fit its pointers, or splits it if it is large. hash is any hash that
// maps to p. A segment that is far larger than the average is never split, because most of its
// pointers then have the same key and a split would not separate them.
func (t *table) rehash(p *segment, hash uint64) {
	type hashed struct {
		hash uint64
		*Pointer
	}
	// Compute all hashes first. The keys are scattered in memory, and a tight loop lets the CPU
	// overlap the cache misses.
	old := make([]hashed, 0, p.len)
	for i := range p.buckets {
		for _, o := range p.buckets[i].slots {
			if o != nil {
				old = append(old, hashed{t.hash(o.Key()), o})
			}
		}
	}
	t.len -= p.len
	if p.len < maxSegmentLen || p.len<<p.depth > 8*(t.len+p.len) {
		// Leave space to grow, because each resize rehashes all keys.
		*p = *newSegment(3*p.len/2, p.depth)
	} else {
		t.split(p, hash)
	}
	for _, o := range old {
		t.insert(o.hash, o.Pointer)
	}
}

// split replaces segment p with two empty segments, doubling the directory if necessary.
func (t *table) split(p *segment, hash uint64) {
	if p.depth == t.depth() {
		segments := make([]*segment, 0, 2*len(t.segments))
		for _, o := range t.segments {
			segments = append(segments, o, o)
		}
		t.segments = segments
	}
	half := 1 << (t.depth() - p.depth - 1)
	first := int(hash>>(64-t.depth())) &^ (2*half - 1)
	left, right := newSegment(p.len/2, p.depth+1), newSegment(p.len/2, p.depth+1)
	for i := range half {
		t.segments[first+i], t.segments[first+half+i] = left, right
	}
}

// check verifies that every pointer can be found and that the counters are correct.
func (t *table) check() error {
	all := 0
	for i, p := range t.segments {
		if i > 0 && p == t.segments[i-1] {
			continue
		}
		held, used := 0, 0
		for j := range p.buckets {
			for at, o := range p.buckets[j].slots {
				if p.buckets[j].tags[at] != tagEmpty {
					used++
				}
				if o == nil {
					continue
				}
				held++
				if t.segment(t.hash(o.Key())) != p || !slices.Contains(slices.Collect(t.lookup(t.hash(o.Key()), o.Key())), o) {
					return fmt.Errorf("pointers: %v is not found", o)
				}
			}
		}
		all += held
		if held != p.len || used != p.used || used == bucketSize*len(p.buckets) {
			return fmt.Errorf("pointers: segment has %d pointers in %d used slots, but its counters say %d and %d", held, used, p.len, p.used)
		}
	}
	if all != t.len {
		return fmt.Errorf("pointers: segments hold %d pointers, but the counter says %d", all, t.len)
	}
	return nil
}
