package folder

import (
	"path"
	"slices"
)

// A history is the entries that restores of one folder have written, in canonical order. A path may
// have several. An update replaces and deletes only what is in its history.
type history []Entry

func (h history) sort() {
	slices.SortFunc(h, func(a, b Entry) int { return comparePaths(a.Path, b.Path) })
}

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

// hasPath reports whether p has been an entry of any kind.
func (h history) hasPath(p string) bool {
	former, wasDir := h.at(p)
	return wasDir || len(former) > 0
}

// hasContent reports whether o, which has been read, is from an earlier version.
func (h history) hasContent(o *occupant) bool {
	former, _ := h.at(o.path)
	return slices.ContainsFunc(former, o.equals)
}

// resembles reports whether most non-empty files of h have their path or content in entries.
func (h history) resembles(entries []*Entry) bool {
	var files, recurring int
	contents := make(map[[32]byte]bool)
	for _, e := range entries {
		if e.hasData() {
			contents[e.SHA256] = true
		}
	}
	var counted, matched string // the latest paths, so that each counts once
	for _, e := range h {
		if !e.hasData() {
			continue
		}
		if e.Path != counted {
			counted = e.Path
			files++
		}
		_, listed := slices.BinarySearchFunc(entries, e.Path, (*Entry).comparePath)
		if e.Path != matched && (listed || contents[e.SHA256]) {
			matched = e.Path
			recurring++
		}
	}
	return 2*recurring > files
}

// without splits off the entries at or below the excluded paths. Their parent directories stay.
func (h history) without(excludes func(string) bool) (rest, excluded history) {
	parents := make(map[string]bool)
	rest = h[:0]
	for _, e := range h {
		top := topMatch(e.Path, excludes)
		if top == "" {
			rest = append(rest, e)
			continue
		}
		excluded = append(excluded, e)
		if parent := path.Dir(top); parent != "." && !parents[parent] {
			parents[parent] = true
			rest = append(rest, Entry{Path: parent, Kind: Dir})
		}
	}
	if len(parents) > 0 {
		rest.sort()
	}
	return rest, excluded
}
