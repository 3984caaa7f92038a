package folder

import (
	"errors"
	"slices"
)

// A selection is a version without the entries that are excluded, or that the system cannot
// represent.
type selection struct {
	tree    *tree
	report  *reporter
	exclude Exclusions

	entries  []*Entry // in canonical order
	excluded []*Entry
	emptied  []*Entry // those of entries that stand for a directory whose content is all excluded
}

// newSelection selects all entries of m.
func newSelection(m *Manifest, exclude Exclusions, tree *tree, report *reporter) *selection {
	s := &selection{tree: tree, report: report, exclude: exclude, entries: make([]*Entry, len(m.Entries))}
	for i := range m.Entries {
		s.entries[i] = &m.Entries[i]
	}
	return s
}

// restrict drops the entries that are excluded, or that this system cannot name.
func (s *selection) restrict() {
	if len(s.exclude.exact) > 0 {
		all := s.entries
		s.entries = nil
		s.add("", all)
	}
	s.entries = slices.DeleteFunc(s.entries, func(e *Entry) bool {
		if e.Kind == File {
			s.report.Files++
			s.report.Size += e.Size
		}
		if representable(e.Path) {
			return false
		}
		s.report.reject(e.Path, errors.New("not a valid file name on this system"))
		return true
	})
}

// excludes reports whether the options exclude the path p itself. Where case is ignored, they also
// exclude the other spellings of what exists.
func (s *selection) excludes(p string) bool {
	x := s.exclude
	if len(x.exact) == 0 {
		return false
	}
	if x.matches(p) {
		return true
	}
	return anyMatches(x.folded, fold(p)) && s.tree.root != nil && s.tree.ignoresCase(p)
}

// add filters the entries below the directory p.
func (s *selection) add(p string, entries []*Entry) {
	before := len(s.entries)
	for name, group := range children(p, entries) {
		switch child := join(p, name); {
		case s.excludes(child):
			s.excluded = append(s.excluded, group...)
		case group[0].Path == child:
			s.entries = append(s.entries, group[0])
		default:
			s.add(child, group)
		}
	}
	if p != "" && len(s.entries) == before {
		dir := &Entry{Path: p, Kind: Dir}
		s.entries = append(s.entries, dir)
		s.emptied = append(s.emptied, dir)
	}
}

// entryAt returns the entry with the path p, or nil.
func (s *selection) entryAt(p string) *Entry {
	if i, ok := slices.BinarySearchFunc(s.entries, p, (*Entry).comparePath); ok {
		return s.entries[i]
	}
	return nil
}

// entriesBelow returns the entries in the directory p, at any depth.
func (s *selection) entriesBelow(p string) []*Entry {
	start, found := slices.BinarySearchFunc(s.entries, p, (*Entry).comparePath)
	if found {
		start++
	}
	end := start
	for end < len(s.entries) && below(s.entries[end].Path, p) {
		end++
	}
	return s.entries[start:end]
}

// listsDir reports whether the version has a directory at p.
func (s *selection) listsDir(p string) bool {
	e := s.entryAt(p)
	return len(s.entriesBelow(p)) > 0 || (e != nil && e.Kind == Dir)
}

// linkTarget returns the target of p in the manifest, or "" if it is no link.
func (s *selection) linkTarget(p string) string {
	if e := s.entryAt(p); e != nil {
		return e.Target
	}
	return ""
}
