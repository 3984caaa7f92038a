package idspace

import (
	"cmp"
	"maps"
	"slices"
)

// Regions maps regions of the ID space to values, and supports longest-prefix matching. A region is
// the set of all IDs with a given prefix. Use NewRegions; the zero value is not usable.
type Regions[V any] struct {
	space  Space
	values map[region]V
	sizes  []int // sizes[n] is the number of regions with a prefix of n digits
}

type region struct {
	low    ID // the lowest ID in the region
	digits int
}

// NewRegions returns an empty set of regions.
func NewRegions[V any](s Space) *Regions[V] {
	return &Regions[V]{space: s, values: make(map[region]V), sizes: make([]int, s.Digits()+1)}
}

func (r *Regions[V]) regionOf(id ID, digits int) region {
	low, _ := r.space.Arc(id, digits)
	return region{low, digits}
}

// Len returns the number of regions.
func (r *Regions[V]) Len() int { return len(r.values) }

// Get returns the value of the region whose prefix is id, truncated to the given number of digits.
func (r *Regions[V]) Get(id ID, digits int) (v V, ok bool) {
	v, ok = r.values[r.regionOf(id, digits)]
	return v, ok
}

// Find returns the value of the smallest region that contains id.
func (r *Regions[V]) Find(id ID) (v V, ok bool) {
	for digits := len(r.sizes) - 1; digits >= 0 && !ok; digits-- {
		if r.sizes[digits] > 0 {
			v, ok = r.Get(id, digits)
		}
	}
	return v, ok
}

// Set sets the value of the region whose prefix is id, truncated to the given number of digits.
func (r *Regions[V]) Set(id ID, digits int, v V) {
	at := r.regionOf(id, digits)
	if _, known := r.values[at]; !known {
		r.sizes[digits]++
	}
	r.values[at] = v
}

// Delete removes a region.
func (r *Regions[V]) Delete(id ID, digits int) {
	at := r.regionOf(id, digits)
	if _, known := r.values[at]; known {
		r.sizes[digits]--
		delete(r.values, at)
	}
}

// DeleteFunc removes every region for whose value del returns true.
func (r *Regions[V]) DeleteFunc(del func(V) bool) {
	maps.DeleteFunc(r.values, func(at region, v V) bool {
		deleted := del(v)
		if deleted {
			r.sizes[at.digits]--
		}
		return deleted
	})
}

// A Region is an entry of Regions: the IDs that share their first digits with Low.
type Region[V any] struct {
	Low    ID
	Digits int
	Value  V
}

// All returns the regions, ordered by their lowest IDs and then by decreasing size.
func (r *Regions[V]) All() (all []Region[V]) {
	for at, v := range r.values { // unordered: sorted below
		all = append(all, Region[V]{at.low, at.digits, v})
	}
	slices.SortFunc(all, func(a, b Region[V]) int { return cmp.Or(Compare(a.Low, b.Low), cmp.Compare(a.Digits, b.Digits)) })
	return all
}
