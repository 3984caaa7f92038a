package catalog

import (
	"encoding/binary"
	"iter"
	"slices"
	"sort"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// An entry locates one object of one segment. From the top, it holds the first 32 bits of the GUID,
// the segment's slot in the Set, and the object's index in the segment. The GUID bits decide nearly
// all comparisons without a look at the list.
type entry uint64

const (
	indexBits = 14 // enough for wire.MaxItems
	slotBits  = 18
)

func headOf(guid idspace.ID) uint32 { return binary.BigEndian.Uint32(guid[:]) }

func newEntry(guid idspace.ID, slot, index int) entry {
	return entry(headOf(guid))<<32 | entry(slot)<<indexBits | entry(index)
}

func (e entry) head() uint32 { return uint32(e >> 32) }
func (e entry) slot() int    { return int(e >> indexBits & (1<<slotBits - 1)) }
func (e entry) index() int   { return int(e & (1<<indexBits - 1)) }

// An index is a sorted list of entries, in pages. Unlike a hash table, it needs no rehashing, lists
// keys in order, and stays logarithmic for keys that a peer chooses. It takes half the memory of a
// general B-tree.
type index struct {
	pages  [][]entry // none is empty
	firsts []entry   // the first entry of each page, contiguous for a fast search
}

// pageSize is the number of entries at which a page is split.
const pageSize = 256

// pageSlack is the number of entries by which a page grows.
const pageSlack = 16

// withSlack returns a copy of entries that has space for a few more.
func withSlack(entries []entry) []entry {
	return append(slices.Grow([]entry(nil), len(entries)+pageSlack), entries...)
}

// A position is a place in an index. at may be the length of the page.
type position struct{ page, at int }

// search returns the position after the last entry for which before is true.
func (x *index) search(before func(entry) bool) position {
	if len(x.pages) == 0 {
		return position{}
	}
	page := max(sort.Search(len(x.firsts), func(i int) bool { return !before(x.firsts[i]) })-1, 0)
	entries := x.pages[page]
	return position{page, sort.Search(len(entries), func(i int) bool { return !before(entries[i]) })}
}

// from iterates over the entries, starting at p.
func (x *index) from(p position) iter.Seq[entry] {
	return func(yield func(entry) bool) {
		for ; p.page < len(x.pages); p = (position{p.page + 1, 0}) {
			for _, e := range x.pages[p.page][p.at:] {
				if !yield(e) {
					return
				}
			}
		}
	}
}

func (x *index) addPage(at int, entries []entry) {
	x.pages = slices.Insert(x.pages, at, withSlack(entries))
	x.firsts = slices.Insert(x.firsts, at, entries[0])
}

func (x *index) deletePage(at int) {
	x.pages, x.firsts = slices.Delete(x.pages, at, at+1), slices.Delete(x.firsts, at, at+1)
}

// load fills an empty index with sorted entries. It leaves space in each page, so that the next
// insertions do not split them all.
func (x *index) load(sorted []entry) {
	for entries := range slices.Chunk(sorted, pageSize*3/4) {
		x.addPage(len(x.pages), entries)
	}
}

func (x *index) insert(p position, e entry) {
	if len(x.pages) == 0 {
		x.addPage(0, []entry{e})
		return
	}
	if full := x.pages[p.page]; len(full) == pageSize {
		x.addPage(p.page+1, full[pageSize/2:])
		x.pages[p.page] = withSlack(full[:pageSize/2])
		if p.at > pageSize/2 {
			p = position{p.page + 1, p.at - pageSize/2}
		}
	}
	if page := x.pages[p.page]; len(page) == cap(page) {
		x.pages[p.page] = withSlack(page)
	}
	x.pages[p.page] = slices.Insert(x.pages[p.page], p.at, e)
	x.firsts[p.page] = x.pages[p.page][0]
}

// delete removes the first entry at or after p, and merges pages that have become sparse.
func (x *index) delete(p position) {
	if p.at == len(x.pages[p.page]) {
		p = position{p.page + 1, 0}
	}
	entries := slices.Delete(x.pages[p.page], p.at, p.at+1)
	if len(entries) == 0 {
		x.deletePage(p.page)
		return
	}
	if next := p.page + 1; next < len(x.pages) && len(entries)+len(x.pages[next]) <= pageSize*7/8 {
		entries = slices.Concat(entries, x.pages[next])
		x.deletePage(next)
	}
	x.pages[p.page], x.firsts[p.page] = entries, entries[0]
}

// sortEntries sorts by numeric value. One radix pass makes this several times faster than a
// comparison sort for millions of entries.
func sortEntries(entries []entry) []entry {
	const radixBits = 16
	if len(entries) < 1<<radixBits {
		slices.Sort(entries)
		return entries
	}
	next := make([]int, 1<<radixBits+1)
	for _, e := range entries {
		next[e>>(64-radixBits)+1]++
	}
	for i := range 1 << radixBits {
		next[i+1] += next[i]
	}
	sorted := make([]entry, len(entries))
	for _, e := range entries {
		bucket := e >> (64 - radixBits)
		sorted[next[bucket]] = e
		next[bucket]++
	}
	start := 0
	for _, end := range next {
		slices.Sort(sorted[start:end])
		start = end
	}
	return sorted
}
