package pointers

import (
	"cmp"
	"iter"
	"maps"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Objects that are published one by one cost ten times as much as those in a large batch, and a
// batch keeps paying for the objects that were removed from it. Without merging, a server that
// changes a few objects a day would end up with nothing but such fragments.

// MergePolicy says which objects Served.Fragments selects.
type MergePolicy struct {
	Min, Max int // size of a batch that is worth building, and of the largest one
	// Small, if not 0, replaces Min as the size of a batch that is worth building.
	Small int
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
	classes := s.fragmentsByClass(p)
	for _, class := range slices.SortedFunc(maps.Keys(classes), mergeClass.compare) {
		for _, f := range selectFragments(classes[class], cmp.Or(p.Small, p.Min), p.Max) {
			for guid := range f.objects {
				keys = append(keys, Key{guid, class.app})
			}
		}
		if len(keys) > 0 {
			slices.SortFunc(keys, Key.Compare)
			return slices.Compact(keys)
		}
	}
	return nil
}

// A mergeClass is the fragments that may be merged with each other. A large run whose GUIDs have
// the same first digit takes fewer paths than others, and keeps that advantage.
type mergeClass struct {
	app   string
	digit int // or mixedDigits
}

const mixedDigits = -1

func (c mergeClass) compare(o mergeClass) int {
	return cmp.Or(cmp.Compare(c.app, o.app), cmp.Compare(c.digit, o.digit))
}

func (s *Served) fragmentsByClass(p MergePolicy) map[mergeClass][]fragment {
	classes := make(map[mergeClass][]fragment)
	add := func(class mergeClass, f fragment, signed int) {
		f.due = f.due || (signed >= p.Min && f.size <= signed*3/4)
		if (f.due || f.size <= p.Max/2) && f.size <= p.Max && len(classes[class]) < 2*p.Max {
			classes[class] = append(classes[class], f)
		}
	}
	for _, b := range s.renewals {
		if b.placed() {
			add(mergeClass{b.App, mixedDigits}, fragment{b.count, b.count >= p.Min, b.guids}, int(b.Record.GetCount()))
		}
	}
	for seg := range s.segments.Segments() {
		class := mergeClass{seg.App, mixedDigits}
		if len(seg.State.groups) == 1 && seg.Len() >= p.Min {
			class.digit = int(s.runs.space.Digit(seg.GUID(0), 0))
		}
		// Where capacity is lacking, only a merge that frees some is worth trying.
		refused := func(p Progress) bool { return p.Refusal.Objects > 0 }
		r := seg.State.Run
		if seg.State.Placed && r != nil && (4*seg.Len() <= 3*seg.Objects.Len() || !slices.ContainsFunc(r.Progress, refused)) {
			add(class, fragment{size: seg.Len(), objects: guidsOf(seg)}, seg.Objects.Len())
		}
	}
	return classes
}

// selectFragments fills a batch with the fragments that are due, and then with the smallest. A
// fragment that is not due must at least double in size, which bounds how often an object moves.
func selectFragments(all []fragment, minSize, maxSize int) (selected []fragment) {
	rank := func(f fragment) int {
		if f.due {
			return 0
		}
		return f.size
	}
	slices.SortStableFunc(all, func(a, b fragment) int { return cmp.Compare(rank(a), rank(b)) })
	total := 0
	for _, f := range all {
		if total+f.size <= maxSize {
			selected, total = append(selected, f), total+f.size
		}
	}
	for n := len(selected) - 1; n >= 0 && 2*rank(selected[n]) > total; n-- {
		selected, total = selected[:n], total-selected[n].size
	}
	if len(selected) == 0 || (total < minSize && !selected[0].due) {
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
