package pointers

import (
	"cmp"
	"iter"
	"maps"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// Objects that are published one by one cost ten times as much as those in a large batch, and a
// batch keeps paying for the objects that were removed from it. Without merging, a server that
// changes a few objects a day would end up with nothing but such fragments.

// MergePolicy says which objects Served.Fragments selects.
type MergePolicy struct {
	Min, Max int // size of a batch that is worth building, and of the largest one
	// ToCatalog reports whether the large batches of an application should move into the catalog.
	ToCatalog func(app string) bool
}

// A fragment is a batch or a segment that could be merged with others.
type fragment struct {
	size    int
	due     bool // worth republishing even on its own
	objects iter.Seq[idspace.ID]
}

// Fragments returns placed objects of one application that should be published again as one batch,
// or nil if there are none.
func (s *Served) Fragments(p MergePolicy) (keys []Key) {
	byApp := s.fragmentsByApp(p)
	for _, app := range slices.Sorted(maps.Keys(byApp)) {
		for _, f := range selectFragments(byApp[app], p) {
			for guid := range f.objects {
				keys = append(keys, Key{guid, app})
			}
		}
		if len(keys) > 0 {
			slices.SortFunc(keys, Key.Compare)
			return slices.Compact(keys)
		}
	}
	return nil
}

func (s *Served) fragmentsByApp(p MergePolicy) map[string][]fragment {
	byApp := make(map[string][]fragment)
	add := func(app string, f fragment, signed int) {
		f.due = f.due || signed >= p.Min && f.size <= signed*3/4
		if (f.due || f.size <= p.Max/2) && f.size <= p.Max && len(byApp[app]) < 2*p.Max {
			byApp[app] = append(byApp[app], f)
		}
	}
	for _, b := range s.renewals {
		if b.placed() {
			add(b.App, fragment{b.count, b.count >= p.Min && p.ToCatalog(b.App), b.guids}, int(b.Record.GetCount()))
		}
	}
	for seg := range s.catalog.segments.Segments() {
		if seg.State.Placed {
			add(seg.App, fragment{size: seg.Len(), objects: guidsOf(seg)}, seg.Objects.Len())
		}
	}
	return byApp
}

// selectFragments fills a batch with the fragments that are due, and then with the smallest. A
// fragment that is not due must at least double in size, which bounds how often an object moves.
func selectFragments(all []fragment, p MergePolicy) (selected []fragment) {
	rank := func(f fragment) int {
		if f.due {
			return 0
		}
		return f.size
	}
	slices.SortStableFunc(all, func(a, b fragment) int { return cmp.Compare(rank(a), rank(b)) })
	total := 0
	for _, f := range all {
		if total+f.size <= p.Max {
			selected, total = append(selected, f), total+f.size
		}
	}
	for n := len(selected) - 1; n >= 0 && 2*rank(selected[n]) > total; n-- {
		selected, total = selected[:n], total-selected[n].size
	}
	if len(selected) == 0 || total < p.Min && !selected[0].due {
		return nil
	}
	return selected
}

// placed reports whether b has been placed, judging by its first object.
func (b *Batch) placed() bool {
	for o := range b.Objects() {
		return o.Placed
	}
	return false
}

func (b *Batch) guids(yield func(idspace.ID) bool) {
	for o := range b.Objects() {
		if o.Placed && !yield(o.GUID) {
			return
		}
	}
}

func guidsOf(seg *Segment) iter.Seq[idspace.ID] {
	return func(yield func(idspace.ID) bool) {
		for _, guid := range seg.Contents().All() {
			if !yield(guid) {
				return
			}
		}
	}
}
