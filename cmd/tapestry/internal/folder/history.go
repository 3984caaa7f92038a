package folder

import (
	"bytes"
	"slices"
)

// A history is the entries that restores of one folder have written, in canonical order. A path may
// have several. An update replaces and deletes only what is in its history.
type history []Entry

// at returns the distinct files and links that p has been, and whether it has been a directory.
func (h history) at(p string) (entries []Entry, wasDir bool) {
	i, _ := slices.BinarySearchFunc(h, p, func(e Entry, p string) int { return comparePaths(e.Path, p) })
	for ; i < len(h) && h[i].Path == p; i++ {
		if h[i].Kind == Dir {
			wasDir = true
		} else if !slices.Contains(entries, h[i]) {
			entries = append(entries, h[i])
		}
	}
	return entries, wasDir || (i < len(h) && below(h[i].Path, p))
}

// resembles reports whether most non-empty files of h recur in entries, by path or by content.
func (h history) resembles(entries []*Entry) bool {
	contents := make(map[[32]byte]bool)
	for _, e := range entries {
		if e.hasData() {
			contents[e.SHA256] = true
		}
	}
	var files, recurring int
	var counted, matched string // the latest paths, so that each counts once
	for _, e := range h {
		if !e.hasData() {
			continue
		}
		if e.Path != counted {
			counted = e.Path
			files++
		}
		_, listed := slices.BinarySearchFunc(entries, e.Path, func(e *Entry, p string) int { return comparePaths(e.Path, p) })
		if e.Path != matched && (listed || contents[e.SHA256]) {
			matched = e.Path
			recurring++
		}
	}
	return 2*recurring > files
}

// without splits off the entries at or below the excluded paths.
func (h history) without(excludes func(string) bool) (rest, excluded history) {
	rest = slices.DeleteFunc(h, func(e Entry) bool {
		if topMatch(e.Path, excludes) == "" {
			return false
		}
		excluded = append(excluded, e)
		return true
	})
	return rest, excluded
}

// selectHistory returns the history of the version with the given entries, and apart from it that
// of the excluded paths. dropped reports that the record has more, which may belong to another
// folder.
func (t *Target) selectHistory(entries []*Entry) (h, excluded history, dropped bool) {
	r := t.record
	if r == nil || r.Manifest == nil {
		return nil, nil, false
	}
	same := bytes.Equal(r.Manifest, t.version.Manifest)
	resumes := same && r.Switching && t.options.Update
	latest := r.written()
	h = latest
	for _, e := range r.older {
		if former, wasDir := latest.at(e.Path); r.OneFolder || resumes || wasDir || len(former) > 0 {
			h = append(h, e)
		} else {
			dropped = true
		}
	}
	slices.SortFunc(h, func(a, b Entry) int { return comparePaths(a.Path, b.Path) })
	h, excluded = h.without(t.excludes)
	// An update says that the version belongs to a folder in the directory, but not to which.
	unambiguous := t.options.Update && !r.Mixed && !dropped
	if same || unambiguous || h.resembles(entries) || (t.options.Update && t.overlapsOnly(h, entries)) {
		return h, excluded, dropped
	}
	return nil, nil, true
}

// overlapsOnly reports whether entries have the path of a non-empty file of h, and none that exists
// but is not on record.
func (t *Target) overlapsOnly(h history, entries []*Entry) (overlaps bool) {
	found := t.record.foundPaths()
	for _, e := range entries {
		former, wasDir := h.at(e.Path)
		overlaps = overlaps || slices.ContainsFunc(former, func(e Entry) bool { return e.hasData() })
		if len(former) > 0 || wasDir || found[e.Path] {
			continue
		}
		if _, err := t.examine(e.Path); err == nil {
			return false
		}
	}
	return overlaps
}
