package folder

import (
	"path"
	"slices"
	"strings"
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

// resembles reports whether most non-empty files of h recur in entries.
func (h history) resembles(entries []*Entry) bool {
	files, recurring := h.recurrence(entries)
	return 2*recurring > files
}

// recurrence counts the non-empty files of h, and those whose path or content is in entries.
func (h history) recurrence(entries []*Entry) (files, recurring int) {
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
	return files, recurring
}

// sharesAny reports whether a non-empty file of h recurs in entries, or a link or non-empty file of
// entries takes the place of something in h. Directories, empty files and boilerplate prove no
// relation, and a hidden file does only with the same path and content, unless h has no others.
func (h history) sharesAny(entries []*Entry) bool {
	hasVisible := slices.ContainsFunc(h, func(e Entry) bool { return e.hasData() && !isHidden(e.Path) })
	entries = slices.DeleteFunc(slices.Clone(entries), func(e *Entry) bool {
		former, _ := h.at(e.Path)
		isUnchanged := e.hasData() && slices.ContainsFunc(former, func(f Entry) bool { return f.SHA256 == e.SHA256 })
		return isBoilerplate(e.Path) || (hasVisible && isHidden(e.Path) && !isUnchanged)
	})
	wasFile := func(p string) bool {
		former, _ := h.at(p)
		return len(former) > 0
	}
	replaces := func(e *Entry) bool {
		return (e.hasData() || e.Kind == Link) && (h.hasPath(e.Path) || topMatch(e.Path, wasFile) != "")
	}
	if slices.ContainsFunc(entries, replaces) {
		return true
	}
	_, recurring := h.recurrence(entries)
	return recurring > 0
}

// boilerplate is the names of files that unrelated folders often have with the same content. The
// last two are Git's objects for an empty file and an empty directory.
var boilerplate = []string{
	".gitignore", ".ds_store", "thumbs.db", "desktop.ini",
	"9de29bb2d1d6434b8b29ae775ad8c2e48c5391", "825dc642cb6eb9a060e54bf8d69288fbee4904",
}

// isBoilerplate reports whether p has such a name, or is in .git but is no object.
func isBoilerplate(p string) bool {
	_, name := split(p)
	_, below, inGit := strings.Cut("/"+p, "/.git/")
	isObject := strings.HasPrefix(below, "objects/") && !strings.HasPrefix(below, "objects/info/")
	return (inGit && !isObject) || slices.Contains(boilerplate, strings.ToLower(name))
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
