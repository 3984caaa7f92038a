package folder

import (
	"cmp"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
)

const (
	// A file with another name is a basis only for a file of at least minFuzzySize bytes, and if the
	// smaller has minSizeRatio of the larger's size. That bounds the cost of a wrong guess.
	minFuzzySize = 4 << 10
	minSizeRatio = 1.0 / 16
	// basisNeighbors is the number of candidates on each side of a file, in each of basisOrders.
	basisNeighbors = 4
)

// basisOrders are the orders in which the versions of a file tend to be neighbors.
var basisOrders = [...]func(a, b *occupant) int{
	func(a, b *occupant) int { return compareBackwards(a.path, b.path) },
	func(a, b *occupant) int { return strings.Compare(a.path, b.path) },
	func(a, b *occupant) int { return strings.Compare(path.Base(a.path), path.Base(b.path)) },
	func(a, b *occupant) int { return cmp.Compare(a.size, b.size) },
}

// A basisIndex finds the outgoing file that most resembles a new one, by name and size. Once all
// files have been added, it is safe for concurrent use.
type basisIndex struct {
	files  []*occupant
	once   sync.Once
	sorted [len(basisOrders)][]*occupant
}

func (x *basisIndex) add(o *occupant) {
	if o.mode.IsRegular() && o.size > 0 {
		x.files = append(x.files, o)
	}
}

func (x *basisIndex) sort() {
	for i, order := range basisOrders {
		x.sorted[i] = slices.Clone(x.files)
		slices.SortFunc(x.sorted[i], order)
	}
}

// nearest returns the best basis for e, or nil.
func (x *basisIndex) nearest(e Entry) (best *occupant) {
	x.once.Do(x.sort)
	want := &occupant{path: e.Path, size: e.Size}
	var bestScore float64
	for i, files := range x.sorted {
		at, _ := slices.BinarySearchFunc(files, want, basisOrders[i])
		for _, o := range files[max(at-basisNeighbors, 0):min(at+basisNeighbors, len(files))] {
			if score := resemblance(o, want); score > bestScore {
				best, bestScore = o, score
			}
		}
	}
	return best
}

// resemblance rates o as a basis for want. It is 0 if o is not worth trying.
func resemblance(o, want *occupant) float64 {
	sizes := float64(min(o.size, want.size)) / float64(max(o.size, want.size))
	names := similarity(path.Base(o.path), path.Base(want.path))
	if names < 1 && (want.size < minFuzzySize || sizes < minSizeRatio) {
		return 0
	}
	return sizes + names + similarity(o.path, want.path)
}

// similarity returns the fraction of the longer string that is a common prefix or suffix.
func similarity(a, b string) float64 {
	n := commonPrefix(a, b)
	n += commonSuffix(a[n:], b[n:])
	return float64(n) / float64(max(len(a), len(b)))
}

func commonSuffix(a, b string) int {
	n := 0
	for n < len(a) && n < len(b) && a[len(a)-1-n] == b[len(b)-1-n] {
		n++
	}
	return n
}

// compareBackwards compares two strings from their ends.
func compareBackwards(a, b string) int {
	n := commonSuffix(a, b)
	if n == len(a) || n == len(b) {
		return cmp.Compare(len(a), len(b))
	}
	return cmp.Compare(a[len(a)-1-n], b[len(b)-1-n])
}

// OpenBasis opens a file that is probably an older version of the missing file e: the one that it
// replaces, or a similar one that has left the folder.
func (t *Target) OpenBasis(e Entry) (*os.File, error) {
	for _, e := range t.plan.bySum[e.SHA256].entries {
		if f, err := t.tree.openOccupant(t.plan.replace[e.Path]); err == nil {
			return f, nil
		}
	}
	return t.tree.openOccupant(t.plan.bases.nearest(e))
}
