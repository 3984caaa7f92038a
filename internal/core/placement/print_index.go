package placement

import (
	"cmp"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// printIndex finds the pointers and headers of one branch by their prints. A large branch is listed
// in many messages, and its pointers are asked for in many. Hashing all of it for each message kept
// a node with 300 000 pointers so busy that no other node could join through it.
type printIndex struct {
	branch *pointers.Branch
	count  uint32 // the digest of the branch when sorted was made
	sum    wire.Sum
	sorted []printed
}

// printed is a pointer on a branch, or a header of some of them, with its print.
type printed struct {
	pointers.Placement
	header *pointers.Header // nil: it is a pointer
	print  uint64
}

// maxIndexes is how many indexes are kept, for a period at most. Several neighbors may list the
// pointers of one server, or ask for them, at the same time.
const maxIndexes = 4

// printsOf returns the index of a branch, which may be nil. The index is valid until the next
// pointer is put on the branch or removed.
func (pl *Placer) printsOf(b *pointers.Branch) *printIndex {
	if b == nil {
		return new(printIndex)
	}
	x := &printIndex{branch: b}
	if i := slices.IndexFunc(pl.indexes, func(o *printIndex) bool { return o.branch == b }); i >= 0 {
		x = pl.indexes[i]
		pl.indexes = slices.Delete(pl.indexes, i, i+1)
	}
	pl.indexes = slices.Insert(pl.indexes, 0, x)
	pl.indexes = slices.Delete(pl.indexes, min(len(pl.indexes), maxIndexes), len(pl.indexes))
	if count, sum := b.Digest(); x.sorted == nil || x.count != count || x.sum != sum {
		x.count, x.sum, x.sorted = count, sum, make([]printed, 0, b.Len())
		for l := range b.All() {
			x.sorted = append(x.sorted, printed{Placement: l, print: l.Print()})
		}
		for h := range b.Headers() { // unordered: sorted below
			x.sorted = append(x.sorted, printed{header: h, print: h.Print()})
		}
		slices.SortFunc(x.sorted, comparePrints)
	}
	return x
}

// listedOf returns the index by which a branch was listed lately. What has come since was not
// listed.
func (pl *Placer) listedOf(b *pointers.Branch) *printIndex {
	if i := slices.IndexFunc(pl.indexes, func(x *printIndex) bool { return x.branch == b }); i >= 0 {
		return pl.indexes[i]
	}
	return pl.printsOf(b)
}

func comparePrints(a, b printed) int { return cmp.Compare(a.print, b.print) }

// find returns what has a print; not ok if it is not on the branch.
func (x *printIndex) find(print uint64) (found printed, ok bool) {
	at, ok := slices.BinarySearchFunc(x.sorted, printed{print: print}, comparePrints)
	if !ok || x.sorted[at].header == nil && x.sorted[at].CurrentBranch() != x.branch {
		return found, false
	}
	return x.sorted[at], true
}

// others lists the pointers with prints from low to high that are not in listed.
func (x *printIndex) others(low, high uint64, listed []uint64) (others []pointers.Placement) {
	from, _ := slices.BinarySearchFunc(x.sorted, printed{print: low}, comparePrints)
	known := make(map[uint64]bool, len(listed))
	for _, print := range listed {
		known[print] = true
	}
	for _, p := range x.sorted[from:] {
		if p.print > high {
			break
		}
		if !known[p.print] && p.header == nil && p.CurrentBranch() == x.branch {
			others = append(others, p.Placement)
		}
	}
	return others
}

// keepAfterDrops keeps the index valid after pointers were dropped from the branch: find and
// others skip these.
func (x *printIndex) keepAfterDrops() {
	if x.branch != nil {
		x.count, x.sum = x.branch.Digest()
	}
}
