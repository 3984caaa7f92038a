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
	return entries, wasDir || i < len(h) && below(h[i].Path, p)
}

// recurring counts the non-empty files of h, and those of them whose path or content is in entries.
func (h history) recurring(entries []*Entry) (recurring, files int) {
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
		if e.Path != matched && (contents[e.SHA256] || lists(entries, e.Path)) {
			matched = e.Path
			recurring++
		}
	}
	return recurring, files
}

// lists reports whether one of entries, which are in canonical order, has the path p.
func lists(entries []*Entry, p string) bool {
	_, ok := slices.BinarySearchFunc(entries, p, func(e *Entry, p string) int { return comparePaths(e.Path, p) })
	return ok
}

// splitRecord divides the recorded entries into the history of the version with the given entries,
// and those that may belong to another folder.
func (t *Target) splitRecord(entries []*Entry) (own history, others []Entry) {
	r := t.record
	if r == nil {
		return nil, nil
	}
	own = r.written()
	for _, e := range r.older {
		if r.OneFolder || r.Switching || lists(entries, e.Path) {
			own = append(own, e)
		} else {
			others = append(others, e)
		}
	}
	slices.SortFunc(own, func(a, b Entry) int { return comparePaths(a.Path, b.Path) })
	if bytes.Equal(r.Manifest, t.version.Manifest) || t.continues(own, entries) {
		return own, others
	}
	return nil, append(others, own...)
}

// continues reports whether entries are a version of the folder whose history is h. An update says
// that they are, but in a directory with several folders it may mean one of the others.
func (t *Target) continues(h history, entries []*Entry) bool {
	if t.options.Update && !t.record.Mixed {
		return true
	}
	recurring, files := h.recurring(entries)
	if 2*recurring > files {
		return true
	}
	return t.options.Update && recurring > 0 && 2*recurring == files && !t.hasUnrecorded(h, entries)
}

// hasUnrecorded reports whether the path of one of entries exists, but is not on record.
func (t *Target) hasUnrecorded(h history, entries []*Entry) bool {
	found := t.record.foundPaths()
	return slices.ContainsFunc(entries, func(e *Entry) bool {
		former, wasDir := h.at(e.Path)
		return len(former) == 0 && !wasDir && !found[e.Path] && t.exists(*e)
	})
}

func (t *Target) exists(e Entry) bool {
	_, err := t.examine(e.Path)
	return err == nil
}
